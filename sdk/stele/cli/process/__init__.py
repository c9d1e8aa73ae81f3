"""Running a command as a process: start-up, streams, signals, errors and exit codes."""
