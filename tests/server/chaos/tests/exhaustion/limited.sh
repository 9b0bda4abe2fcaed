#!/bin/sh
# Runs the server $SERVER with the hard limit `ulimit $LIMIT_OPTION $LIMIT_VALUE`.
ulimit "${LIMIT_OPTION:?}" "${LIMIT_VALUE:?}" && exec "${SERVER:?}" "$@"
