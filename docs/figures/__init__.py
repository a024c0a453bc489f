"""Measures the figures of docs/performance.md, and prints them as Markdown tables."""
