#!/bin/sh
# Holds a lease over plain HTTP, with curl and jq. docs/guide/http.md explains the rules.
#
#   holder.sh LEASE STEPS COMMAND...
#
# It runs COMMAND so many times, and records each finished step in the key LEASE/progress.
# If the lease is refused or lost, it says why, and exits with 1.
# It reads TTL_MS, FENCEPOST_ENDPOINTS, FENCEPOST_TLS_CA and FENCEPOST_AUTH_TOKEN_FILE.
set -eu

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# now prints milliseconds. Linux's uptime is never set back, and includes the time asleep.
now() {
  if [ -r /proc/uptime ]; then
    read -r uptime _ </proc/uptime
    echo "${uptime%.*}${uptime#*.}0"
  else
    jq -n 'now * 1000 | floor'
  fi
}

authorization() {
  [ -z "${FENCEPOST_AUTH_TOKEN_FILE:-}" ] || printf 'Authorization: Bearer %s\n' "$(cat "$FENCEPOST_AUTH_TOKEN_FILE")"
}

# has_remote_node succeeds if one of the nodes has no scheme, and is not loopback.
has_remote_node() {
  octet='(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])'
  loopback="^(localhost|127(\\.$octet){3}|\\[::1])(:[0-9]+)?(/|\$)"
  printf '%s' "$nodes" | tr ',' '\n' | LC_ALL=C grep -Eqiv -e '://' -e '^$' -e "$loopback"
}

# attempt TIMEOUT_MS PATH CURL_ARGUMENT... asks the first of the nodes, and sets status and body.
attempt() {
  seconds=$(printf '%d.%03d' $(($1 / 1000)) $(($1 % 1000)))
  node=${nodes%%,*}
  url=${node%/}$2
  shift 2
  [ -z "${FENCEPOST_TLS_CA:-}" ] || set -- --cacert "$FENCEPOST_TLS_CA" "$@"
  set -- --proto-default "$scheme" "$@"
  # The pipe keeps the auth token out of the process list.
  if answer=$(authorization | curl -q -sS --path-as-is -H @- --max-time "$seconds" -w '%{http_code}' "$@" "$url" 2>&1); then
    body=${answer%???}
    status=${answer#"$body"}
  else
    body=${answer%000}
    status='no answer'
  fi
}

# note_failure keeps the latest failure of each node. An attempt that was cut short by the limit tells nothing new.
# The pipes keep the body out of the process list, because a proxy's page may show the auth token. The node's URL loses
# any user and password.
note_failure() {
  [ "$status" != 'no answer' ] || [ "$(now)" -lt "$limit" ] || return 0
  failure=$(printf '%.2000s' "$body" | jq -Rsc --arg node "${node##*@}" --arg status "$status" '{$node, $status, body: .}')
  failures=$(printf '%s\n%s' "$failures" "$failure" | jq -c 'input as $new | map(select(.node != $new.node)) + [$new]')
}

# explain_failures sets status and body to the most telling failure: a node's own answer, else a proxy's, else none.
# It adds the other nodes that have not answered.
explain_failures() {
  [ "$failures" != '[]' ] || return 0
  best='max_by([(.body | contains("\"code\":")), .status != "no answer"])'
  status=$(printf '%s' "$failures" | jq -r "$best | .status")
  body=$(printf '%s' "$failures" | jq -j "($best)"' as $best | $best.body,
    (.[] | select(.status == "no answer" and . != $best) | "; no answer from \(.node)")')
}

# call UNTIL PATH CURL_ARGUMENT... tries one node after the other, until one decides or the time is up.
# It succeeds only with status 200, and sets sent to when that attempt began.
call() {
  limit=$1
  shift
  status='no answer'
  body='the time is up'
  failures='[]'
  while :; do
    sent=$(now)
    left=$((limit - sent))
    if [ "$left" -le 0 ]; then
      explain_failures
      return 1
    fi
    previous=$status
    attempt $((left < 2000 ? left : 2000)) "$@"
    case $status in
    200) return 0 ;;
    'no answer' | 429 | 5??) ;;
    404) # a proxy has no route, which may pass if it had one for the acquire
      [ -n "$token" ] || return 1
      [ "$previous" = 404 ] || echo "404 from a proxy at $node, still trying" >&2
      ;;
    *) return 1 ;;
    esac
    note_failure
    nodes=${nodes#*,}${nodes%%,*},
    sleep 0.1
  done
}

# set_deadline reads a grant or a renewal. The last tenth of the TTL is left for stopping.
set_deadline() {
  remaining=$(printf '%s' "$body" | jq -en 'input.expires_in_ms | numbers') || fail "not an answer of fencepost: $body"
  deadline=$((sent + remaining - ttl / 10))
  renew_at=$((sent + remaining - ttl * 2 / 3))
}

acquire() {
  request=$(jq -n --arg holder "$(uname -n)/$$" --arg ttl "$ttl" '{holder: $holder, ttl_ms: ($ttl | tonumber)}')
  call $(($(now) + 30000)) "/v1/leases/$name/acquire" -H "Idempotency-Key: $id" -d "$request" ||
    fail "did not get the lease: $status: $body"
  set_deadline
  token=$(printf '%s' "$body" | jq -e .token)
}

# keep renews the lease if that is due, and exits if the lease is lost.
keep() {
  while [ "$(now)" -ge "$renew_at" ]; do
    call "$deadline" "/v1/leases/$name/renew" -d "{\"token\":$token}" || fail "lost the lease: $status: $body"
    set_deadline
  done
}

# run COMMAND... keeps the lease while the command runs.
run() {
  keep
  # A command in the background would read /dev/null, so it gets our input through an unused descriptor.
  for fd in 3 4 5 6 7 8 9; do
    (: <&"$fd") 2>/dev/null || break
  done
  eval "{ FENCEPOST_TOKEN=\$token \"\$@\" <&$fd $fd<&- & } $fd<&0"
  worker=$!
  while kill -0 "$worker" 2>/dev/null; do
    keep
    sleep 0.1
  done
  ended=$worker
  worker=
  wait "$ended" || fail "the work has failed with exit code $?"
}

# put KEY VALUE writes a key, whose name is percent-encoded.
put() {
  keep
  writes=$((writes + 1))
  call "$deadline" "/v1/kv/$1" -X PUT --data-raw "$2" \
    -H "Fencing-Token: $token" -H 'Fencing-Guard: held' -H "Idempotency-Key: $id-$writes" ||
    fail "stopped, because a write was not confirmed: $status: $body"
}

# finish ends the work, and only then gives the lease back.
finish() {
  if [ -n "$worker" ]; then
    kill -KILL "$worker" 2>/dev/null || true # not its children: a script should end with exec
    wait "$worker" 2>/dev/null || true
  fi
  if [ -n "$token" ]; then
    set -- "/v1/leases/$name/release" -d "{\"token\":$token}"
  elif [ "$status" != 409 ]; then # an unanswered attempt may have got the lease
    set -- "/v1/leases/$name/cancel" -X POST -H "Idempotency-Key: $id"
  else
    return 0
  fi
  call $(($(now) + 5000)) "$@" || echo "could not give the lease back; if it is held, it ends by its TTL" >&2
}

if [ $# -lt 3 ] || ! [ "$2" -gt 0 ]; then
  fail "usage: holder.sh LEASE STEPS COMMAND..."
fi
name=$(jq -rn --arg name "$1" '$name | split("/") | map(@uri) | join("/")')
steps=$2
shift 2
ttl=${TTL_MS:-15000}
nodes=${FENCEPOST_ENDPOINTS:-http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003},
# An endpoint without a scheme means https if there is a CA, if another endpoint is https,
# or if http could send the auth token to another machine.
scheme=http
if [ -n "${FENCEPOST_TLS_CA:-}" ] || printf '%s\n' "$nodes" | grep -qi 'https://'; then
  scheme=https
elif [ -n "${FENCEPOST_AUTH_TOKEN_FILE:-}" ] && has_remote_node; then
  scheme=https
fi
id=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
token='' worker='' status='' writes=0
(: 7<&0) 2>/dev/null || exec </dev/null # a closed input can't be copied
trap finish EXIT
trap 'fail interrupted' HUP INT TERM

acquire
echo "got the lease with token $token"
step=1
while [ "$step" -le "$steps" ]; do
  run "$@"
  put "$name/progress" "$step"
  echo "finished step $step"
  step=$((step + 1))
done
