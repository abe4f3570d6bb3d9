"""Forwards the mcp_platform command line to mcpp."""
