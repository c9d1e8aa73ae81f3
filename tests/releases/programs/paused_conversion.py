"""A node whose conversion waits until the pipe `resume` beside its data directory is written."""

import runpy

from storage.conversion import map_conversion

if __name__ == "__main__":
    write_new_maps = map_conversion.write_new_maps

    def paused(engine, count):
        (engine.path.parents[1] / "resume").read_bytes()
        write_new_maps(engine, count)

    map_conversion.write_new_maps = paused
    runpy.run_module("node.cli.main", run_name="__main__")
