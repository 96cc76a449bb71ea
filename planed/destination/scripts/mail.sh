#!/bin/sh
# An example for planed serve --notify that sends a mail over SMTP. It needs curl.
#
#   NOTIFY_SMTP   the server, such as smtps://mail.example.com or smtp://localhost
#   NOTIFY_FROM   the sender's address
#   NOTIFY_TO     the recipient's address
#   NOTIFY_NETRC  optional: a netrc file with the password; the server must then offer TLS
set -eu
: "${NOTIFY_SMTP:?}" "${NOTIFY_FROM:?}" "${NOTIFY_TO:?}"
if [ -n "${NOTIFY_NETRC:-}" ]; then set -- --ssl-reqd --netrc-file "$NOTIFY_NETRC"; fi
domain=${NOTIFY_FROM##*@} # for the Message-ID, without which Gmail bounces a mail
{
  echo "From: $NOTIFY_FROM
To: $NOTIFY_TO
Date: $(date -R)
Message-ID: <$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')@$domain>
Subject: fleet: $FLEET_SUMMARY
MIME-Version: 1.0
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: base64
"
  # The document is one line, which can be too long for SMTP without an encoding.
  { printf '%s\n\n' "$FLEET_SUMMARY"; cat; } | base64
} | curl --silent --show-error --max-time 25 --crlf "$@" \
  --mail-from "$NOTIFY_FROM" --mail-rcpt "$NOTIFY_TO" --upload-file - "$NOTIFY_SMTP"
