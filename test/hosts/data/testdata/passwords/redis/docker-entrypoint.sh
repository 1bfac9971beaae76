#!/bin/sh
# Like the official image, it adds options at the end, and a server without a password accepts every client.
[ "$1" = redis-server ] || exec "$@"
exec "$@" --protected-mode no
