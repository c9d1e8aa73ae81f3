"""Reads the tokens of a short statement in order."""

from __future__ import annotations

from itertools import islice

from stele.gateway.errors import SYNTAX_ERROR, Refusal, WrongSyntax
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.tokens import scan
from stele.query.syntax.tokens import Token

_TOKENS_MAX = 256
_NAME_LENGTH_MAX = 63
_BARE = ("name", "operator")
_END = Token("end", "", 0)


class Words:
    """A cursor over the tokens of a statement. Methods raise Refusal."""

    def __init__(self, statement: str) -> None:
        self._tokens: list[Token] = []
        try:
            self._tokens.extend(islice(scan(statement), _TOKENS_MAX + 1))
        except Invalid as error:  # The statement may still be one of the catalogue.
            self._tokens.append(Token("end", statement[error.at : error.at + _NAME_LENGTH_MAX], error.at))
        if len(self._tokens) > _TOKENS_MAX:
            self._tokens[-1] = Token("end", "...", 0)
        self._at = 0

    @property
    def next(self) -> Token:
        return self._tokens[self._at] if self._at < len(self._tokens) else _END

    @property
    def is_at_end(self) -> bool:
        return self.next is _END

    def accept(self, *phrases: str) -> str:
        """Consume and return the first of `phrases` that matches the next tokens; "" if none does."""
        for phrase in phrases:
            wanted = phrase.split()
            ahead = self._tokens[self._at : self._at + len(wanted)]
            if [each.value for each in ahead if each.kind in _BARE] == wanted:
                self._at += len(wanted)
                return phrase
        return ""

    def has(self, phrase: str) -> bool:
        """Whether the phrase occurs anywhere."""
        return f" {phrase} " in " ".join([each.value if each.kind in _BARE else "" for each in self._tokens])

    def expect(self, *phrases: str) -> str:
        if found := self.accept(*phrases):
            return found
        raise self._unexpected()

    def take(self, *kinds: str) -> str:
        token = self.next
        if token.kind not in kinds:
            raise self._unexpected()
        self._at += 1
        return token.value

    def name(self) -> str:
        return self.take("name", "quoted")[:_NAME_LENGTH_MAX]

    def end(self) -> None:
        if not self.is_at_end:
            raise self._unexpected()

    def _unexpected(self) -> Refusal:
        where = "at end of input" if self.is_at_end else f'at or near "{self.next.value}"'
        return WrongSyntax(SYNTAX_ERROR, f"syntax error {where}")
