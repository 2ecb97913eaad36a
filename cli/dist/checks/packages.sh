#!/usr/bin/env bash
# Builds the release files, and installs and uses those for linux/amd64 as a new user would. It needs root, because it
# installs into a private, temporary overlay of this machine. systemd does not run there, so the script starts the
# unit's command itself.
set -euo pipefail
cd "$(dirname "$0")/../../.."
if [ "${1:-}" != inside ]; then
  source .ci/env
  [ "$EUID" = 0 ] || { echo "$0 needs root" >&2 && exit 1; }
  go run -C cli/dist . linux/amd64 windows/amd64 darwin/arm64 # reproducible.sh builds all five targets.
  work=$(mktemp -d)
  wheel=$(mktemp -d)
  trap 'rmdir "$work"; rm -rf "$wheel"' EXIT
  echo '-- the wheel, in a new virtual environment and without Go'
  python3 -m venv "$wheel"
  "$wheel/bin/pip" install -q --disable-pip-version-check --no-compile dist/*manylinux*_x86_64.whl
  (cd "$wheel" && env -i HOME="$wheel" bin/python -c \
    'import idlemesh; job = idlemesh.submit("hello"); job.wait(); print(job.logs())') | grep hello
  env -i HOME="$wheel" "$wheel/bin/meshctl" node stop
  timeout 600 unshare --mount --pid --fork --kill-child --mount-proc cli/dist/checks/packages.sh inside "$work"
  exit
fi
cd dist
trap 'echo "$0: line $LINENO failed"' ERR
work=$2 root=$2/root name=idlemesh-linux-amd64
mount -t tmpfs work "$work"
mkdir "$work"/{root,changes,overlay,saved,image}
mount -t overlay root -o "lowerdir=/,upperdir=$work/changes,workdir=$work/overlay" "$root"

# mount_runtime ROOT: mounts /proc and /dev, as a container runtime does.
mount_runtime() {
  mkdir -p "$1"/{proc,dev}
  mount -t proc proc "$1/proc"
  mount -t tmpfs dev "$1/dev"
  for device in null urandom; do touch "$1/dev/$device" && mount --bind "/dev/$device" "$1/dev/$device"; done
}
mount_runtime "$root"
for dir in run tmp home mnt; do mount -t tmpfs empty "$root/$dir"; done
mkdir "$root/home/new"
cp "$name".* "$root/mnt"
inside() { chroot "$root" env -i HOME=/home/new PATH=/usr/sbin:/usr/bin:/sbin:/bin SYSTEMD_OFFLINE=1 "$@"; }
files() { (cd "$root" && find etc/systemd home -path '*/share/idlemesh' -prune -o -print | sort); }

echo '-- sums and glibc'
sha256sum --check --quiet SHA256SUMS
dpkg-deb --field "$name.deb" Depends | grep -E 'libc6 \(>= 2\.([12]?[0-9]|3[01])\)'

echo '-- the archive, in an empty home and without Go'
own=/home/new/.local
mkdir "$root$own"
tar -xzf "$name.tar.gz" -C "$root$own" --strip-components=1
if readelf -d "$root$own/bin/meshctl" | grep -E 'RPATH|RUNPATH|NOW'; then exit 1; fi
inside PATH=$own/bin meshctl submit search --input corpus=$own/share/doc/idlemesh -- 'how are providers paid' | grep '\.md:[0-9]'

echo '-- node install and uninstall'
before=$(files)
touch "$root/tmp/100% \$of {{mine}}.yaml"
inside $own/bin/meshctl node install --policy '/tmp/100% $of {{mine}}.yaml'
inside systemctl is-enabled idlemesh
inside systemd-analyze verify --recursive-errors=no /etc/systemd/system/idlemesh.service
inside $own/bin/meshctl node uninstall
diff <(echo "$before") <(files)

echo '-- the .deb'
inside groupadd --force --system render
inside dpkg --no-triggers --install "/mnt/$name.deb"
inside id -nG idlemesh | grep -qw render
unit=/usr/lib/systemd/system/idlemesh.service
inside systemd-analyze verify --recursive-errors=no $unit
inside meshctl --home /var/lib/idlemesh node install --dry-run | diff - "$root$unit"
node() { inside setpriv --reuid idlemesh --regid idlemesh --clear-groups "$@"; }
node meshctl --home /var/lib/idlemesh setup --floor 0 --hours always
read -ra command < <(sed -n 's/^ExecStart=//p' "$root$unit")
node "${command[@]}" 2> "$work/log" &
until grep -qs started "$work/log"; do
  kill -0 $! || { cat "$work/log" && false; }
  sleep 0.2
done
node meshctl --home /var/lib/idlemesh submit hello | grep hello
kill "$(sed 's/.*"pid":\([0-9]*\).*/\1/' "$root/var/lib/idlemesh/embedded.addr")"
wait $!
grep draining "$work/log"
inside systemctl enable idlemesh
inside dpkg --no-triggers --purge idlemesh
diff <(echo "$before") <(files)
test ! -e "$root/usr/bin/meshctl" -a -e "$root/var/lib/idlemesh/node.key"

echo '-- the image, with glibc 2.28'
tar -xf "$name.image.tar" -C "$work/saved"
tar -xzf "$work"/saved/*.tar.gz -C "$work/image"
mount_runtime "$work/image"
contained() { env -i IDLEMESH_HOME=/data "$(command -v chroot)" --userspec=65532:65532 "$work/image" /usr/bin/meshctl "$@"; }
contained doctor -o wide | grep 'libcuda.so.1' # Only a build with GPU support looks for the driver.
contained submit hello | grep hello
contained submit /usr/share/meshctl/hello.wasm | grep hello
