"""python -m stele.verify: the command `stele-verify`."""

from stele.cli.offline.main import console

if __name__ == "__main__":
    console()
