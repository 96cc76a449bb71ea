#!/bin/sh
# An example for planed serve --notify that posts the document to the URL in NOTIFY_URL. It needs curl.
set -eu
: "${NOTIFY_URL:?}"
# The URL often contains a secret, so it is not an argument: other users can see arguments.
exec curl --silent --show-error --fail --max-time 25 --output /dev/null \
  --header 'Content-Type: application/json' --data-binary @- --config /dev/fd/3 3<<END
url = "$NOTIFY_URL"
END
