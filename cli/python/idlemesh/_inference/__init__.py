"""Implements map and export."""
