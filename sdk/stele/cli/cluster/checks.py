"""The rules by which stele cluster check judges a cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from itertools import zip_longest
from typing import Literal, get_args

import msgspec

from stele.cli.cluster.diagnostics import Diagnostics, NodeReport
from stele.cli.cluster.metric_samples import Sample
from stele.client import ClusterStatus, Forbidden, SteleError
from stele.wire.cluster import JobKind

VOTERS_MIN = 3
SCRUB_AGE_S_MAX = 14 * 86_400
BACKUP_AGE_S_MAX = 26 * 3_600
"""Maximum age of the newest backup: a day, plus two hours for the nightly backup to finish."""
SAVED_CHECKPOINTS_AGE_S_MAX = 26 * 3_600
EXPIRY_NOTICE_S = 14 * 86_400
_TOKEN_GAUGE = "stele_token_expiry_timestamp_seconds"  # noqa: S105

Check = Literal[
    "voters",
    "zones",
    "cosigning",
    "tls",
    "access-control",
    "versions",
    "disks",
    "scrub",
    "backup",
    "certificates",
    "tokens",
    "alarms",
]

_REMEDIES: dict[Check, str] = {
    "voters": "run three or five voters, and start or replace failed members (docs/operate/members.md)",
    "zones": "keep healthy voters in at least three zones (docs/operate/members.md)",
    "cosigning": "repair the key (docs/operate/keys.md), or compare the journals (docs/runbooks/damage.md)",
    "tls": "give the node certificates for HTTP and replication (docs/operate/tls.md)",
    "access-control": "set access_control = true on every node (docs/operate/access.md)",
    "versions": "finish the upgrade or the rollback (docs/operate/upgrade.md)",
    "disks": "free space, or enlarge or replace the disk (docs/operate/disk.md)",
    "scrub": "remove or raise the setting scrub_rows_per_s (docs/runbooks/README.md)",
    "backup": "run stele backup follow, or stele backup create now and every night (docs/operate/backup.md)",
    "certificates": "renew the certificate (docs/operate/tls.md)",
    "tokens": "give its user a new token, then run stele token revoke (docs/operate/access.md)",
    "alarms": "look up the code under Alarms in docs/operate/monitor.md",
}
_CHECK_OF_ALARM: dict[str, Check] = {
    "cosigner-key-setting": "cosigning",
    "cosigner-key-unrecorded": "cosigning",
    "hsm-failed": "cosigning",
    "root-contradicted": "cosigning",
    "root-disputed": "cosigning",
    "disk-low": "disks",
    "disk-stalled": "disks",
    "certificate": "certificates",
    "archive-behind": "backup",
    "archive-gap": "backup",
}
_CHECK_OF_EXPIRY: dict[str, Check] = {
    _TOKEN_GAUGE: "tokens",
    "stele_client_certificate_expiry_timestamp_seconds": "certificates",
}
_CHECK_OF_WARNING: dict[str, Check] = {"zone-majority": "zones", "disk-low": "disks", "clock-off": "alarms"}


class Finding(msgspec.Struct, frozen=True):
    """A result of a check. `node` is empty if it concerns the whole cluster."""

    check: Check
    result: Literal["passed", "failed", "unchecked", "skipped"]
    node: str = ""
    code: str = ""
    detail: str = ""
    remedy: str = ""


def judge(found: Diagnostics, skipped: Collection[Check] = ()) -> list[Finding]:
    """Evaluate the cluster's diagnostics, and return at least one finding per check.

    A check passes only if all of it ran.
    """
    faults = [*_membership(found.status), *_versions(found), *_backup(found), *_credentials(found)]
    for node, report in found.nodes.items():
        faults += _too_old(node, report)
        faults += [*_access_control(node, report), *_alarms(node, report), *_metrics(node, report)]
    findings = []
    for check in get_args(Check):
        if check in skipped:
            findings.append(Finding(check, "skipped"))
        else:
            passed = Finding(check, "passed", detail=archive_age(found) if check == "backup" else "")
            findings += [each for each in faults if each.check == check] or [passed]
    return list(dict.fromkeys(findings))


def lacks_outside_evidence(found: Diagnostics) -> bool:
    """Whether the nodes know of no witness, timestamp authority or recently saved checkpoints.

    False if no node can tell, because its metrics are unavailable.
    """
    metrics = [each.metrics for each in found.nodes.values() if not isinstance(each.metrics, SteleError)]
    attesters = [each.value for samples in metrics for each in _named(samples, "stele_checkpoint_attesters")]
    if not attesters or any(attesters):
        return False
    saved_s = max(_succeeded_s(samples, "checkpoints") or 0.0 for samples in metrics)
    return found.at.timestamp() - saved_s > SAVED_CHECKPOINTS_AGE_S_MAX


def _failed(check: Check, code: str, detail: str, node: str = "") -> Finding:
    return Finding(check, "failed", node, code, detail, _REMEDIES[check])


def _unanswered(check: Check, error: SteleError, node: str = "") -> Finding:
    if isinstance(error, Forbidden):
        remedy = "use a token with the role auditor on the cluster"
        return Finding(check, "unchecked", node, "forbidden", str(error), remedy)
    remedy = "make the node ready, and reachable from here (docs/runbooks/README.md)"
    return Finding(check, "unchecked", node, "no-answer", " ".join(str(error).split()), remedy)


def _too_old(node: str, report: NodeReport) -> Iterator[Finding]:
    """No check passes with a node that lacks the newest of the gauges that the checks read."""
    if not isinstance(report.metrics, SteleError) and _succeeded_s(report.metrics, "backup") is None:
        remedy = "upgrade the node (docs/operate/upgrade.md)"
        for check in get_args(Check):
            yield Finding(check, "unchecked", node, "not-reported", "the node is too old", remedy)


def _named(samples: list[Sample], name: str) -> list[Sample]:
    return [each for each in samples if each.name == name]


def _membership(status: ClusterStatus) -> Iterator[Finding]:
    voters = [each for each in status.members if each.voter]
    if len(voters) < VOTERS_MIN:
        yield _failed("voters", "few-voters", "the failure of one voter stops the cluster")
    for warning in status.warnings:
        yield _failed(_CHECK_OF_WARNING.get(warning.kind, "voters"), warning.kind, warning.detail)
    if status.missing is None:
        needs_leader: tuple[Check, ...] = ("voters", "zones", "cosigning")
        for check in needs_leader:
            yield Finding(check, "unchecked", "", "no-leader", "only a leader knows", _REMEDIES["voters"])
        return
    for name, zone in status.zones.items():
        if not zone.can_lose:
            yield _failed("zones", "zone-needed", f"the cluster cannot lose {name}: {zone.why}")
    if status.change_pending:
        yield _failed("voters", "change-pending", "a change of the membership is not committed yet")
    if status.change_pending or not all(each.healthy for each in voters):
        detail = "the leader checks the keys only while all voters are healthy"
        yield Finding("cosigning", "unchecked", "", "voters-unhealthy", detail, _REMEDIES["voters"])
    else:
        yield from (_failed("cosigning", "not-cosigning", detail) for detail in status.missing)


def _versions(found: Diagnostics) -> Iterator[Finding]:
    versions = {}
    for node, report in found.nodes.items():
        if isinstance(report.version, SteleError):
            yield _unanswered("versions", report.version, node)
        else:
            versions[node] = report.version
    if len(set(versions.values())) > 1:
        detail = ", ".join(f"{node} runs {version}" for node, version in versions.items())
        yield _failed("versions", "versions-differ", detail)


def _succeeded_s(samples: list[Sample], kind: JobKind) -> float | None:
    """When a job last reported its success to a node; None if the node takes no such report."""
    reports = _named(samples, "stele_job_success_timestamp_seconds")
    return next((each.value for each in reports if each.labels["kind"] == kind), None)


def archive_age(found: Diagnostics) -> str:
    """How recent the archive is; empty if the cluster has no archiver."""
    metrics = [each.metrics for each in found.nodes.values() if not isinstance(each.metrics, SteleError)]
    ages_s = [each.value for samples in metrics for each in _named(samples, "stele_archive_age_seconds")]
    return f"the archive has all writes up to {max(ages_s):.1f} s ago" if ages_s else ""


def _backup(found: Diagnostics) -> Iterator[Finding]:
    oldest_s = found.at.timestamp() - BACKUP_AGE_S_MAX
    stored_s, sent_s, unknown = 0.0, 0.0, []
    for node, report in found.nodes.items():
        if isinstance(report.metrics, SteleError):
            unknown.append(_unanswered("backup", report.metrics, node))
            continue
        sent = [each.value for each in _named(report.metrics, "stele_backup_sent_timestamp_seconds")]
        sent_s = max([sent_s, *sent])
        stored_s = max(stored_s, _succeeded_s(report.metrics, "backup") or 0.0)
    if stored_s >= oldest_s:
        return
    if unknown:
        yield from unknown
    elif stored_s or 0 < sent_s < oldest_s:
        age_s = found.at.timestamp() - (stored_s or sent_s)
        yield _failed("backup", "backup-old", f"the last known backup is {age_s / 3_600:,.0f} hours old")
    elif sent_s:
        detail = "a node has sent a backup, but no job has reported that it is stored"
        remedy = "read the job's log; if the job succeeded, upgrade its client (docs/operate/backup.md)"
        yield Finding("backup", "unchecked", "", "backup-unconfirmed", detail, remedy)
    else:
        detail = "no node has sent a backup since it started"
        yield Finding("backup", "unchecked", "", "backup-unknown", detail, _REMEDIES["backup"])


def _credentials(found: Diagnostics) -> Iterator[Finding]:
    ends_s: dict[tuple[Check, str], float] = {}
    for node, report in found.nodes.items():
        if isinstance(report.metrics, SteleError):
            yield from (_unanswered(check, report.metrics, node) for check in _CHECK_OF_EXPIRY.values())
        else:
            for name, labels, end_s in report.metrics:
                if name in _CHECK_OF_EXPIRY:
                    kind = f"token {labels['token']}" if name == _TOKEN_GAUGE else "client certificate"
                    key = _CHECK_OF_EXPIRY[name], f"the {kind} of {labels['principal']}"
                    # A client may have sent its renewed certificate to one node only.
                    ends_s[key] = max(end_s, ends_s.get(key, 0.0))
    for (check, credential), end_s in ends_s.items():
        left_s = end_s - found.at.timestamp()
        if left_s < EXPIRY_NOTICE_S:
            code = "expires" if left_s > 0 else "expired"
            yield _failed(
                check, code, f"{credential} {code} on {datetime.fromtimestamp(end_s, UTC):%Y-%m-%d}"
            )


def _access_control(node: str, report: NodeReport) -> Iterator[Finding]:
    if isinstance(report.whoami, SteleError):
        yield _unanswered("access-control", report.whoami, node)
    elif not report.whoami.access_control:
        yield _failed("access-control", "access-open", "every client may do everything", node)


def _alarms(node: str, report: NodeReport) -> Iterator[Finding]:
    # The check of backups has its own finding for a node that does not answer.
    checks: set[Check] = {*_CHECK_OF_ALARM.values(), "alarms"} - {"backup"}
    if isinstance(report.readiness, SteleError):
        for check in checks:
            yield _unanswered(check, report.readiness, node)
        return
    texts, codes = report.readiness.alarms, report.readiness.alarm_codes
    for text, code in zip_longest(texts, codes, fillvalue="alarm"):
        yield _failed(_CHECK_OF_ALARM.get(code, "alarms"), code, text, node)


def _metrics(node: str, report: NodeReport) -> Iterator[Finding]:
    if isinstance(report.metrics, SteleError):
        yield _unanswered("tls", report.metrics, node)
        yield _unanswered("scrub", report.metrics, node)
        return
    certificates = _named(report.metrics, "stele_certificate_expiry_timestamp_seconds")
    if plain := sorted({"http", "replication"} - {each.labels["use"] for each in certificates}):
        yield _failed("tls", "tls-off", f"it has no certificate for {' and '.join(plain)}", node)
    yield from _scrub(node, {each.name: each.value for each in report.metrics})


def _scrub(node: str, values: dict[str, float]) -> Iterator[Finding]:
    age_s = values.get("stele_scrub_age_seconds", 0.0)
    if values.get("stele_scrub_enabled") == 0:
        yield _failed("scrub", "scrub-off", "the scrub is turned off", node)
    elif age_s > SCRUB_AGE_S_MAX:
        yield _failed("scrub", "scrub-overdue", f"no round ended for {age_s / 86_400:.0f} days", node)
