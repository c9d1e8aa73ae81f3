"""An operator's shell in namespaces of its own, in which kubelet.py runs the chart's pods."""

import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.house.tree import ROOT

SET_UP = """
mkdir -p pods secrets volumes shared/bucket
chown 10001 shared/bucket
touch image/etc/hosts image/etc/resolv.conf
echo '127.0.0.1 localhost' > hosts
echo 'nameserver 127.0.0.1' > resolv.conf
mount -t tmpfs tmpfs /run
for file in hosts resolv.conf; do
    target=$(readlink -m /etc/$file)
    [[ $target != /run/* ]] || install -D /dev/null $target
    mount --bind $file $target
done
ip link set lo up
ip link add pods address 02:00:00:00:00:01 up type bridge
ip addr add 10.89.7.1/24 dev pods
kubectl() { python -P "$KUBELET" kubectl "$@"; }
helm() { python -P "$KUBELET" helm "$@"; }
pod() { python -P "$KUBELET" pod "$@"; }
podman() { :; }
"""


class Shell:
    def __init__(self, folder, process):
        self.folder = folder
        self._process = process

    def run(self, script):
        """Return the script's output. Variables and functions stay defined."""
        (self.folder / "step").write_text(script)
        self._process.stdin.write(b"source ./step </dev/null >output 2>errors; echo\n")
        assert self._process.stdout.readline(), f"{script}\n{self._logs()}"
        return (self.folder / "output").read_text().strip()

    def follow(self, text):
        """Run the commands of a part of the manual, with a folder for the bucket and no forwarded port."""
        text = text.replace("s3://bucket", "/mnt/bucket").replace("127.0.0.1", "bank-n0.default.svc")
        commands = re.findall(r"^\$ (.*(?:\n> .*)*)", text, re.MULTILINE)
        assert commands
        for command in commands:
            if not command.startswith("kubectl port-forward"):
                self.run(command.replace("\n> ", "\n"))

    def _logs(self):
        files = [self.folder / "errors", *self.folder.glob("pods/*/log")]
        return "\n".join(f"{file}:\n{file.read_text()[-1000:]}" for file in files)


@contextmanager
def operator_shell(folder, image, helm):
    """All pods end with the shell, which is process 1 of their parent namespace."""
    for name, target in (("image", image), ("helm", helm), ("deploy", ROOT / "deploy")):
        (folder / name).symlink_to(target)
    variables = {
        "PATH": f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin",
        "LANG": "C.UTF-8",
        "HOME": str(folder),
        "KUBELET": str(Path(__file__).with_name("kubelet.py")),
    }
    command = ["unshare", "--fork", "--kill-child", "-pmnui", "--mount-proc", "bash", "-eo", "pipefail"]
    with subprocess.Popen(
        command, cwd=folder, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as process:
        try:
            shell = Shell(folder, process)
            shell.run(SET_UP)
            yield shell
        finally:
            process.kill()
