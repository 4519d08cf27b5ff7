#!/bin/bash
# Process 1 of the guest. Never run it anywhere else.
[ $$ = 1 ] || exit 1
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devtmpfs dev /dev
mount -t tmpfs run /run
mkdir -p /dev/pts /dev/shm /etc/cni/net.d
mount -t devpts pts /dev/pts
mount --make-rshared /
modprobe -a virtio_pci virtio_net overlay br_netfilter veth nf_conntrack
hostname guest
echo 127.0.0.1 localhost guest > /etc/hosts
echo nameserver 192.0.2.1 > /etc/resolv.conf
tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id
busybox ip link set lo up
busybox ip link set eth0 up
busybox ip addr add 192.0.2.2/24 dev eth0

cat > /etc/cni/net.d/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "198.51.100.0/24"}}]}
END
cat > /etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/busybox:1.37"
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d"}
END
cat > /etc/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [192.0.2.1]
clusterDomain: lab.test # not cluster.local, which the chart must not depend on
runtimeRequestTimeout: 10m
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
END
export GOGC=400
containerd --log-level warn &
for _ in {1..600}; do
  [ -S /run/containerd/containerd.sock ] && break
  sleep 1
done
for image in /images/*.tar; do ctr -n k8s.io images import "$image"; done
kubelet --config /etc/kubelet.yaml --kubeconfig /etc/kubeconfig --node-ip 192.0.2.2 --housekeeping-interval 60s &> /var/log/kubelet &
kube-proxy --kubeconfig /etc/kubeconfig --proxy-mode nftables --cluster-cidr 198.51.100.0/24 &> /var/log/kube-proxy &
# walk.sh sends the host's time to this port.
while read -r now; do date -s "@$now" '+clock set to %s'; done < /dev/ttyS1
