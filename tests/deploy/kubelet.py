"""Stands in for `kubectl` and `helm`, and runs the rendered chart's containers from the image.

pods.py calls it in its namespaces. The state is in the current folder. A pod that ends is not restarted.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

PODS, SECRETS, VOLUMES, SPECS = Path("pods"), Path("secrets"), Path("volumes"), Path("specs.json")
IMAGE_VARIABLES = {"PATH": "/usr/local/stele/bin:/usr/bin:/bin", "STELE_STATE_DIR": "/tmp/stele"}  # noqa: S108


def read(path):
    return json.loads(path.read_text())


def wait(condition):
    # tests.waiting imports asyncio, which would slow each of many calls.
    deadline_s = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline_s, f"timed out: {sys.argv}"
        time.sleep(0.1)


def connect(host):
    """Give the host a network namespace with a new address."""
    lines = Path("/etc/hosts").read_text().splitlines()
    number = len(lines) + 1
    script = f"""
        ip netns add p{number}
        ip link add v{number} master pods up type veth peer eth0 netns p{number}
        ip -n p{number} addr add 10.89.7.{number}/24 dev eth0
        ip -n p{number} link set eth0 up
        ip -n p{number} link set lo up
    """
    subprocess.run(["sh", "-ec", script], check=True)
    lines = [f"#{line}" if f" {host}." in line else line for line in lines]
    with open("/etc/hosts", "r+") as hosts:  # Readers must never find it empty.
        hosts.write("\n".join([*lines, f"10.89.7.{number} {host}.default.svc\n"]))
    return f"/run/netns/p{number}"


def project_secrets(name):
    for volume in read(PODS / name / "spec")["volumes"]:
        if secret := volume.get("secret"):
            files = read(SECRETS / secret["secretName"])
            for key in [item["key"] for item in secret.get("items", [])] or files:
                new = PODS / name / volume["name"] / "..new"
                new.write_text(files[key])
                new.chmod(secret["defaultMode"])
                new.replace(new.with_name(key))


def as_container(spec, command):
    """The command with the container's user and variables."""
    user, (container,) = spec["securityContext"], spec["containers"]
    variables = IMAGE_VARIABLES | {each["name"]: each["value"] for each in container.get("env", [])}
    for source in container.get("envFrom", []):
        variables |= read(SECRETS / source["secretRef"]["name"])
    if container["image"].endswith("-sinks"):
        variables["PYTHONPATH"] = "/mnt/extras"
    return [
        *("setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"),
        *("--clear-groups", "--no-new-privs", "--bounding-set=-all", "--inh-caps=-all"),
        *("env", "-i", *map("=".join, variables.items()), *command),
    ]


def start(name, template, command=()):
    spec, pod = read(SPECS)[template], PODS / name
    (container,) = spec["containers"]
    pod.mkdir()
    (pod / "spec").write_text(json.dumps(spec))
    sandbox = f"""
        nsenter --net={connect(name.removesuffix("-0"))} bwrap --info-fd 3 --unshare-pid --as-pid-1
        --ro-bind image / --proc /proc --dev /dev --perms 1777 --tmpfs /dev/shm --bind shared /mnt --chdir /
        --ro-bind /etc/hosts /etc/hosts --ro-bind /etc/resolv.conf /etc/resolv.conf
    """.split()
    ephemeral = {volume["name"] for volume in spec["volumes"]}
    for mount in container["volumeMounts"]:
        folder = pod / mount["name"] if mount["name"] in ephemeral else VOLUMES / name
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, spec["securityContext"]["fsGroup"])
        folder.chmod(0o2775)
        if mount["name"] not in ephemeral:
            (folder / "lost+found").mkdir(0o700, exist_ok=True)
        Path(f"image{mount['mountPath']}").mkdir(exist_ok=True)
        sandbox += ["--ro-bind" if mount.get("readOnly") else "--bind", str(folder), mount["mountPath"]]
    project_secrets(name)
    command = command or container.get("command", ["steled"]) + container.get("args", [])
    script = f'exec >{pod}/log 2>&1; "$@" 3>{pod}/info; echo $? >{pod}/ending; mv {pod}/ending {pod}/exit'
    os.posix_spawnp("sh", ["sh", "-c", script, "sh", *sandbox, *as_container(spec, command)], os.environ)
    wait(lambda: (pod / "info").exists() and "}" in (pod / "info").read_text())
    wait(lambda: has_ended(name) or Path(f"/proc/{process_of(name)}/root", "mnt/bucket").exists())


def process_of(name):
    return read(PODS / name / "info")["child-pid"]


def has_ended(name):
    return (PODS / name / "exit").exists()


def delete(name):
    if not has_ended(name):
        os.kill(process_of(name), signal.SIGTERM)
    wait(lambda: has_ended(name))
    shutil.rmtree(PODS / name)


def is_ready(name):
    assert not has_ended(name), f"{name} has ended"
    path = read(PODS / name / "spec")["containers"][0]["readinessProbe"]["httpGet"]["path"]
    probe = ["curl", "-ksf", "-m5", f"https://{name.removesuffix('-0')}.default.svc:7400{path}"]
    return subprocess.run(probe, capture_output=True, check=False).returncode == 0


def has_connected(name):
    assert not has_ended(name), f"{name} has ended"
    return len(Path(f"/proc/{process_of(name)}/net/tcp").read_text().splitlines()) > 1


def upgrade(arguments):
    """Render the chart, start the pods of new nodes, and delete the pods of removed nodes."""
    import yaml  # type: ignore[import-untyped]

    specs, nodes = {}, set()
    for manifest in yaml.safe_load_all(subprocess.check_output(["./helm", "template", *arguments])):
        match manifest:
            case {"kind": "CronJob", "metadata": {"name": name}, "spec": spec}:
                specs[name] = spec["jobTemplate"]["spec"]["template"]["spec"]
            case {"metadata": {"name": name}, "spec": {"updateStrategy": {"type": "OnDelete"}} as spec}:
                specs[f"{name}-0"] = spec["template"]["spec"]
                nodes.add(f"{name}-0")
    SPECS.write_text(json.dumps(specs))
    running = {pod.name for pod in PODS.glob("*-0")}
    for name in sorted(running - nodes):
        delete(name)
    for name in sorted(nodes - running):
        start(name, name)


def store_secret(name, files):
    (SECRETS / name).write_text(json.dumps(files))
    for pod in PODS.iterdir():
        project_secrets(pod.name)


def create_secret(name, options):
    files = {}
    for option in options:
        match option.split("="):
            case ["--from-file", path]:
                files[Path(path).name] = Path(path).read_text()
            case ["--from-file", key, path]:
                files[key] = Path(path).read_text()
            case ["--from-literal", key, value]:
                files[key] = value
    if "--dry-run=client" in options:
        json.dump([name, files], sys.stdout)
    else:
        store_secret(name, files)


def kubectl(arguments):
    match arguments:
        case ["create", "secret", "generic", name, *options]:
            create_secret(name, options)
        case ["create" | "replace", "-f", "-"]:
            store_secret(*json.load(sys.stdin))
        case ["create", "job", source, name]:
            start(name, source.removeprefix("--from=cronjob/"))
        case ["delete", "pod", *names]:
            for name in (each for each in names if each != "--wait=false"):
                delete(name)
                start(name, name)
        case ["cp", source, target]:
            name, path = target.split(":")
            shutil.copyfile(source, f"/proc/{process_of(name)}/root{path}")
        case ["exec", name, "--", *command]:
            enter = ["nsenter", f"--target={process_of(name)}", "-m", "-p", "-n", "-r", "-w"]
            sys.exit(subprocess.call(enter + as_container(read(PODS / name / "spec"), command)))
        case ["wait", "--for=condition=Ready", "pod", "-l", _, _]:
            wait(lambda: all(is_ready(pod.name) for pod in PODS.glob("*-0")))
        case ["wait", "--for=condition=Ready", pod, _]:
            wait(lambda: is_ready(pod.removeprefix("pod/")))
        case _:
            sys.exit(f"no stand-in for kubectl {arguments}")


def main():
    match sys.argv[1:]:
        case ["kubectl", *arguments]:
            kubectl(arguments)
        case ["helm", "install" | "upgrade", *arguments]:
            upgrade([each for each in arguments if each != "--install"])
        case ["pod", "start-and-connect", name, template, *command]:
            start(name, template, command)
            wait(lambda: has_connected(name))
        case ["pod", "signal", number, *names]:
            for name in names:
                os.kill(process_of(name), int(number))
        case ["pod", "exit-code", name]:
            wait(lambda: has_ended(name))
            sys.stdout.write((PODS / name / "exit").read_text())
        case unknown:
            sys.exit(f"no stand-in for {unknown}")


if __name__ == "__main__":
    main()
