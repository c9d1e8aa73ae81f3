"""Compare the releases with this code: `python -m tests.releases.differential FIRST_SEED END_SEED`."""

import sys
from collections import Counter

from tests.releases.differential.comparison import differences
from tests.releases.differential.engines import outcomes_of, script_of
from tests.releases.differential.entries import EXPLAINING

SHOWN_MAX = 20


def main(seeds):
    """Print how often each entry applies, and the shortest statements that have none."""
    scripts = [*map(script_of, seeds)]
    today, is_explained = outcomes_of(None, scripts), True
    for release, entries in EXPLAINING.items():
        found = differences(scripts, outcomes_of(release, scripts), today)
        lacking = [each for each in found if each.unexplained(entries)]
        print(f"{release}: {len(found)} of {len(today)} statements differ, {len(lacking)} without an entry")
        lines = Counter(line for each in found for line in {one.line for one in each.entries_in(entries)})
        print(*[f"{count:7} {line}" for line, count in lines.most_common()], *lacking[:SHOWN_MAX], sep="\n")
        is_explained &= not lacking
    return 0 if is_explained else 1


if __name__ == "__main__":
    sys.exit(main(range(int(sys.argv[1]), int(sys.argv[2]))))
