# Settings of openapi-python-client. It skips bodies of a media type that it does not know.
content_type_overrides:
  application/x-ndjson: application/octet-stream
  application/openmetrics-text: application/octet-stream
