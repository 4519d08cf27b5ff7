#!/usr/bin/env bash
# build.sh SYSTEM makes the guest's disk in the directory that test.sh has prepared.
# It keeps Debian's part in the directory SYSTEM.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
system=${1:?test.sh runs this script}

build_system() (
  mkdir -p "$system"
  cd "$system"
  rm -rf --one-file-system root kernel linux-image-*.deb
  mirror=$(apt-get indextargets --format "\$(REPO_URI)" 'Identifier: Packages' 'Codename: bookworm' 'Origin: Debian' | sed -n 1p)
  unshare --mount --pid --kill-child --mount-proc debootstrap --variant=minbase \
    --include=containerd,runc,containernetworking-plugins,nftables,kmod,busybox-static bookworm root ${mirror:+"$mirror"} | tail -n 3
  rm root/var/cache/apt/archives/*.deb
  apt-get -qq download "$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends:/ {print $2; exit}')"
  dpkg -x linux-image-*.deb kernel
  cp -a kernel/lib/modules root/usr/lib/
  depmod -b root "$(ls kernel/lib/modules)"
  mv kernel/boot/vmlinuz-* vmlinuz
)

builder() {
  unshare --mount --net buildah --root "$PWD/store" --runroot "$PWD/store-run" --storage-driver vfs "$@"
}

# image FILE NAME builds the Containerfile on stdin. None has a RUN, so no container starts on the host.
image() {
  cat >context/Containerfile
  builder build -q --pull-never --isolation chroot --format docker -t "$2" context
  builder push -q "$2" "docker-archive:root/images/$1.tar:$2"
}

build_images() {
  local ours
  ours=registry.example.com/fencepost:$(awk '/^appVersion/ {print $2}' deploy/chart/Chart.yaml)
  mkdir -p context/{src/bin,data,empty,bin} root/images
  cp bin/fencepost context/src/bin/
  cp root/usr/bin/busybox context/bin/
  for tool in sh sleep ls cat; do
    ln -s busybox "context/bin/$tool"
  done
  install /dev/stdin context/report <<'END'
#!/bin/sh
echo "report with token $FENCEPOST_TOKEN"
END
  {
    printf 'FROM scratch AS build\nCOPY . /\n' # in place of the stage that compiles
    sed -n '/^FROM scratch/,$p' deploy/Containerfile
  } | image ours "$ours"
  printf 'FROM scratch\nCOPY bin /bin\nCMD ["/bin/sleep", "1000000"]\n' | image pause docker.io/library/busybox:1.37
  printf 'FROM %s\nCOPY bin /bin\nCOPY report /\n' "$ours" | image report registry.example.com/report:1
}

# One throwaway key and one token serve the whole control plane.
make_credentials() {
  local token
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=lab \
    -addext subjectAltName=IP:192.0.2.1 -keyout api.key -out api.crt
  token=$(openssl rand -hex 16)
  echo "$token,lab,1,system:masters" >tokens
  install -m 600 /dev/stdin kubeconfig <<END
apiVersion: v1
kind: Config
current-context: lab
contexts: [{name: lab, context: {cluster: lab, user: lab}}]
clusters: [{name: lab, cluster: {server: "https://192.0.2.1:6443", certificate-authority-data: $(base64 -w0 api.crt)}}]
users: [{name: lab, user: {token: "$token"}}]
END
  cp kubeconfig root/etc/
}

[[ -e $system/vmlinuz ]] || build_system
cp -a "$system"/{root,vmlinuz} .
cp "$(command -v kubelet)" "$(command -v kube-proxy)" root/usr/local/bin/
install "$here/init.sh" root/init
make_credentials
build_images
mkdir -p root/volumes/{1..12}
mkfs.ext4 -q -d root disk 20G
echo "the guest is built after $SECONDS s"
