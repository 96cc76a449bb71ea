#!/bin/sh
set -e
webhook.sh
mail.sh </dev/null
