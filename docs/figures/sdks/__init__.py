"""Measures what one process gets through an SDK, beside the usual clients of RabbitMQ."""
