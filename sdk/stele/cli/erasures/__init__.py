"""Commands that erase contents, and the retention and holds that prevent it."""
