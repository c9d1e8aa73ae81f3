"""What an application's statements cost."""
