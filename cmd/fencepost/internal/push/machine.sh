# shellcheck shell=sh
# What 'fencepost init push' runs on a machine, as root. The shell reads these functions, and then
# calls of them, from its standard input. Files travel as arguments of functions and builtins, so no
# process has them on its command line. Any version of fencepost may be installed.

LC_ALL=C
PATH=$PATH:/usr/sbin:/sbin
export LC_ALL PATH
unset CDPATH
umask 077
staging=.push-staging

fail() {
  printf '%s\n' "$1"
  return 1
}

encode() { base64 | tr -d '\n'; }

# own_addresses prints IPv6 addresses as 32 hex digits. Small systems have no 'ip'.
own_addresses() {
  grep -B 1 'host LOCAL' /proc/net/fib_trie | sed -n 's/.*|-- //p'
  cut -d ' ' -f 1 /proc/net/if_inet6
}

# enter DIRECTORY OWNER prints the owner's user id, and what identifies the directory among all machines.
enter() {
  owner=$2
  for tool in base64 flock sha256sum stat; do
    command -v "$tool" >/dev/null || fail "the machine has no $tool" || return
  done
  uid=$(id -u -- "$owner" 2>/dev/null) || fail "the machine has no user $owner: install the package first, or give --owner" || return
  cd -- "$1" 2>/dev/null || fail "the machine has no directory $1: install the package first, or give --node-dir" || return
  boot=$(cat /proc/sys/kernel/random/boot_id)
  printf '%s\n' "uid $uid" "place $boot:$(stat -c %d:%i .)" "directory $(printf %s "$PWD" | encode)"
  printf 'addresses %s\n' "$(own_addresses 2>/dev/null | tr '\n' ' ')"
}

# lock SECONDS keeps other pushes out until this shell ends.
lock() {
  exec 9<.
  flock -w "$1" 9 || fail "another push is running on this machine: repeat the command when it has ended"
}

clock() { printf 'clock %s\n' "$(date +%s.%N)"; }

checksum() {
  if [ -e "$1" ]; then
    sha256sum <"$1" | cut -d ' ' -f 1
  else
    echo none
  fi
}

# describe KEY FILE [content] prints nothing for a file that does not exist.
# The time is that of the last status change, because mv and cp -p keep an old modification time.
describe() {
  [ -e "$2" ] || [ -L "$2" ] || return 0
  if [ ! -f "$2" ]; then
    printf '%s other none 0 0 0.0\n' "$1"
    return
  fi
  kind=regular
  [ ! -L "$2" ] || kind=other
  content=
  [ -z "$3" ] || content=$(encode <"$2")
  printf '%s %s %s %s %s\n' "$1" "$kind" "$(checksum "$2")" "$(stat -L -c '%u %a %.9Z' -- "$2")" "$content"
}

# service_state PORT prints the socket that listens on the port, given in hex, and the unit's state.
service_state() {
  cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | grep ":$1 [0-9A-F]*:0000 0A " | {
    read -r _ _ _ _ _ _ _ _ _ inode _ && printf 'socket %s\n' "$boot:$inode"
  }
  systemctl show -p ActiveState -p ExecStart fencepost.service 2>/dev/null | sed 's/=/ /'
}

begin_staging() {
  trap 'rm -rf "$staging"' EXIT
  trap 'exit 1' HUP INT PIPE TERM
  rm -rf "$staging" && mkdir "$staging"
}

# stage NAME MODE CHECKSUM BASE64
stage() {
  staged=$staging/$1
  printf %s "$4" | base64 -d >"$staged" && chown -- "$owner:" "$staged" && chmod "$2" "$staged" && sync "$staged" || return
  [ "$(checksum "$staged")" = "$3" ] || fail "$1 was damaged on its way"
}

# keep NAME saves a file that is about to be overwritten on request.
keep() { mkdir -p .replaced && cp -p "./$1" .replaced/; }

unchanged() {
  while [ $# -gt 0 ]; do
    [ "$(checksum "./$1")" = "$2" ] || fail "$1 was changed on the machine during the push" || return
    shift 2
  done
}

move_staged() {
  while [ $# -gt 0 ]; do
    mv -fT "$staging/$1" "./$1" || return
    shift 2
  done
}

# commit NAME CHECKSUM... installs the staged files, if those in their places still have these checksums.
# A lost connection does not stop it between a key and its certificate.
commit() (
  trap '' HUP INT PIPE TERM
  if [ -f auth.yaml ]; then # the lock of 'fencepost auth'
    exec 8<auth.yaml
    flock -w 30 8 || fail "auth.yaml is locked on the machine" || exit
  fi
  unchanged "$@" && move_staged "$@" && sync .
)
