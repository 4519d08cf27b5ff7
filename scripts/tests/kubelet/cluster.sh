#!/usr/bin/env bash
# cluster.sh COMMAND... starts the guest and a control plane, and runs COMMAND.
set -euo pipefail
if (($$ != 1)); then
  echo "kubelet: only test.sh may run this script, in new namespaces" >&2
  exit 1
fi
export KUBECONFIG=~/kubeconfig

start() { GOGC=300 "$@" &> "$1.log" < /dev/null & }

await() {
  for _ in {1..400}; do
    "$@" &> /dev/null && return
    sleep 3
  done
  "$@"
}

diagnose() {
  tail -n 10 ./*.log
  kubectl get events,pods,pvc | tail -n 60
  kubectl logs -l app --prefix
}
trap '(($? == 0)) || diagnose' EXIT

ip link set lo up
ip tuntap add tap0 mode tap
ip addr add 192.0.2.1/24 dev tap0
ip link set tap0 up
ip route add 198.51.100.0/24 via 192.0.2.2

# With -icount, the guest's clock counts instructions while it is busy. So no timeout in it fires because the host is slow.
start qemu-system-x86_64 -accel tcg -icount shift=0 -cpu Nehalem -smp 1 -m 4G -nodefaults -display none -no-reboot \
  -serial file:console.log -serial unix:clock,server,nowait \
  -drive file=disk,format=raw,if=none,id=disk,cache=unsafe -device nvme,drive=disk,serial=1 \
  -netdev tap,id=net,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile= -kernel vmlinuz \
  -append "root=/dev/nvme0n1 rootwait rw init=/init console=ttyS0 quiet mitigations=off norandmaps no_timer_check tsc=reliable"
start etcd --data-dir etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 192.0.2.1 --service-cluster-ip-range 203.0.113.0/24 \
  --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --kubelet-preferred-address-types InternalIP \
  --service-account-issuer lab --service-account-key-file api.crt --service-account-signing-key-file api.key
await kubectl get --raw /readyz
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file api.crt \
  --node-monitor-grace-period 10m --flex-volume-plugin-dir plugins
cat > Corefile <<END
lab.test {
  kubernetes {
    kubeconfig kubeconfig lab
    ttl 30
  }
  cache 30
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
start coredns
{
  echo '---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
  metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
  for i in {1..12}; do echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$i}, spec: {storageClassName: local, capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce],
  local: {path: /volumes/$i}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}"
  done
} | kubectl create -f - > /dev/null
await kubectl wait --for condition=Ready --timeout 0 node/guest
kubectl label node guest kubernetes.io/hostname- # without this label, the anti-affinity lets all pods share the machine
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
echo "the cluster is up after $SECONDS s"
timeout --foreground 1h "$@"
