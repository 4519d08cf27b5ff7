#!/usr/bin/env bash
# Tests the chart and the image under a real kubelet. See README.md.
#
#   test.sh PROGRAM [COMMAND...]   runs COMMAND instead of walk.sh
set -euo pipefail
here=$(dirname "$(realpath "$0")")
program=$(realpath "${1:?usage: test.sh PROGRAM [COMMAND...]}")
shift

if ((EUID != 0)); then
  echo "kubelet: this test needs root" >&2
  exit 1
fi
for tool in qemu-system-x86_64 debootstrap buildah depmod mkfs.ext4 ip socat openssl \
  kubelet kube-proxy kube-apiserver kube-scheduler kube-controller-manager kubectl helm etcd coredns; do
  if ! command -v "$tool" >/dev/null; then
    echo "kubelet: $tool is not installed; '.ci/run kubelet' installs it" >&2
    exit 1
  fi
done

lab=$(mktemp -d)
trap 'rm -rf --one-file-system "$lab"' EXIT
system=$(realpath -m "${FENCEPOST_TEST_LAB_CACHE:-$lab}/kubelet")
install -D "$program" "$lab/bin/fencepost"
ln -s "$here"/../../../{deploy,docs} "$lab"
cd "$lab"
"$here/build.sh" "$system"

# The network has no way out, and no variable can name another cluster. All processes end with the first.
unshare --net --pid --mount-proc --kill-child \
  env -i PATH="$lab/bin:$PATH" HOME="$lab" "$here/cluster.sh" "${@:-$here/walk.sh}"
