"""Tests of key management with a real Vault."""
