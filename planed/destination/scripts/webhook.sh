#!/bin/sh
# An example for planed serve --notify that posts the document to a webhook. It needs curl.
#
#   NOTIFY_URL     the webhook
#   NOTIFY_FORMAT  optional: "text" posts only the field "text", for a service that refuses other fields;
#                  "plain" posts only the summary and no JSON, for ntfy; "json" posts the whole document
#
# It adds the summary to the document as "text" and as "content", the fields that chat services show.
set -eu
: "${NOTIFY_URL:?}"

# quoted prints its argument as a string of JSON, which is also a string of curl's configuration.
quoted() { printf '"%s"' "$(printf %s "$1" | tr -d '[:cntrl:]' | sed 's/[\\"]/\\&/g')"; }

case $NOTIFY_URL in
https://chat.googleapis.com/*) : "${NOTIFY_FORMAT:=text}" ;;
https://ntfy.sh/*[?\&]tpl=* | https://ntfy.sh/*[?\&]template=*) ;; # a template reads the JSON
https://ntfy.sh/*) : "${NOTIFY_FORMAT:=plain}" ;;
esac
type=application/json
message=$(quoted "fleet: ${FLEET_SUMMARY:-}")
document=$(cat)
case ${NOTIFY_FORMAT:-} in
plain) body="fleet: ${FLEET_SUMMARY:-}" type=text/plain ;;
text) body="{\"text\":$message}" ;;
json | '') body="{\"text\":$message,\"content\":$message,${document#?}" ;;
*) echo "NOTIFY_FORMAT must be json, text or plain" >&2; exit 2 ;;
esac

# The URL often contains a secret, so it is not an argument: other users can see arguments.
status=$(printf '%s\n' "$body" | curl --silent --show-error --globoff --max-time 25 --output /dev/null --write-out '%{http_code}' \
  --header "Content-Type: $type" --data-binary @- --config /dev/fd/3 3<<END
url = $(quoted "$NOTIFY_URL")
END
)
case $status in
2??) ;;
# A redirect is not followed, because it often leads to a login page that answers with 200.
3??) echo "the webhook answered with a redirect ($status); put the final URL into NOTIFY_URL" >&2; exit 1 ;;
*) echo "the webhook answered with status $status" >&2; exit 22 ;;
esac
