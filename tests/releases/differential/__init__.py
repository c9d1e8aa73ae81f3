"""Run generated statements on two releases and on this code, and account for every difference."""
