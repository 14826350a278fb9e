"""Third-party clients and applications, one directory each."""
