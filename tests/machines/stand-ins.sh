# shellcheck shell=bash
# shellcheck disable=SC2029,SC2032 # ssh is a function here.
# Runs commands on an operator's machine that can reach the given empty machines. It must be the
# first process of new mount, network and process namespaces, so that nothing is kept or reached
# outside. Each machine has its own network, /etc, /usr/bin and /var/lib. ssh, scp, apt and systemctl
# are small stand-ins; the package's scripts, units and binary are the real ones.
commands=$1 binary=$2 repository=$3 home=$4 addresses=$5
export PATH=/usr/sbin:/usr/bin:/sbin:/bin home repository package=$repository/server/package
mount -t tmpfs -o mode=755 none "$home"
mkdir "$home/probe"
mount -t overlay none -o lowerdir=/etc:/usr/bin "$home/probe"
ip link add bridge type bridge
# Not every root may act as another user.
setpriv --reuid 999 --regid 999 --clear-groups true
echo "machines can be made"

cp "$binary" "$home/qiang"
# Only the rehearsal needs the load generator.
[ ! -e "$binary-load" ] || cp "$binary-load" "$home/qiang-load"
ip link set lo up
ip addr add 10.9.9.9/8 dev bridge
ip link set bridge up

make_empty() {
    for folder in /etc /usr/bin; do
        mkdir -p "$home/$1"/{upper,work}$folder
        mount -t overlay none -o "lowerdir=$folder,upperdir=$home/$1/upper$folder,workdir=$home/$1/work$folder" $folder
    done
    # Only what is written takes memory.
    mount -t tmpfs -o mode=755,size=20g none /var/lib
    mount -t tmpfs -o mode=755 none /var/log
    mount -t tmpfs -o mode=755 none /var/cache
    mount -t tmpfs -o mode=755 none /run
    sed -i '/^qiang:/d' /etc/{passwd,group,shadow,gshadow}
    rm -rf /etc/qiang
    mkdir "$home/$1/root"
}

ssh() {
    [ "$1" != -t ] || shift
    local machine=${1#root@}
    # The operator's variables do not reach another machine.
    env -u QIANG_SERVER -u QIANG_TOKEN -u QIANG_CA \
        nsenter --mount --net --target "$(<"$home/$machine/pid")" bash -ec "cd $home/$machine/root; ${*:2}"
}

scp() {
    local target=${*: -1}
    target=${target#root@}
    cp --dereference "${@:1:$#-1}" "$home/${target%:}/root"
}

apt() {
    [ "$3" != nginx ] || { mkdir /var/{lib,log}/nginx && rm -f /etc/nginx/sites-enabled/* && return; }
    test -e "$3"
    ln -sf "$home"/qiang{,-load} /usr/bin
    install -D -m 644 -t /etc/qiang "$package"/{node.toml,archive.env}
    sh "$package/postinst" configure
}

# Usage: unit NAME KEY
unit() { sed -n "s/^$2=//p" "$package/$1.service"; }

start_unit() {
    local user variables=()
    [ ! -e "/run/$1.pid" ] || return 0
    user=$(unit "$1" User)
    install -d -o "$user" -m 700 "/var/lib/$(unit "$1" StateDirectory)" "/run/$1"
    [ -z "$(unit "$1" EnvironmentFile)" ] || mapfile -t variables < <(grep '^[A-Z]' "$(unit "$1" EnvironmentFile)")
    # The default preallocates 64 MiB, and the default timeout suits machines that are not shared.
    env "${variables[@]}" "RUNTIME_DIRECTORY=/run/$1" QIANG_STORAGE__WAL_WARM_BYTES=1048576 QIANG_PEER__ELECTION_TIMEOUT_MS=1000 \
        bash -c "exec setpriv --reuid $user --regid $user --init-groups $(unit "$1" ExecStart)" &>>"$home/units.log" &
    until [ "$1" != qiang ] || ss -Hltn 'sport = 7400' | grep -q .; do kill -0 $! && sleep 0.1 || return; done
    echo $! >"/run/$1.pid"
}

stop_unit() {
    [ -e "/run/$1.pid" ] || return 0
    kill -s "${2:-TERM}" "$(<"/run/$1.pid")"
    tail --pid "$(<"/run/$1.pid")" --sleep-interval 0.1 --follow /dev/null
    rm -r "/run/$1"{,.pid}
}

systemctl() {
    local name=${*: -1}
    case "$1 $name" in
        *prometheus)
            setpriv --reuid prometheus --regid prometheus --clear-groups test -r /etc/prometheus/qiang.token
            prometheus --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/var/lib/prometheus \
                --scrape.discovery-reload-interval=100ms &>>"$home/prometheus.log" &
            ;;
        *nginx) nginx &>>"$home/nginx.log" ;;
        reload*) eval "$(unit "$name" ExecReload)" ;;
        stop* | disable*) stop_unit "$name" ;;
        kill*) stop_unit "$name" KILL ;;
        restart*) stop_unit "$name" && start_unit "$name" ;;
        start* | enable*) start_unit "$name" ;;
        *) return 1 ;;
    esac
}
export -f make_empty ssh scp apt unit start_unit stop_unit systemctl

for machine in $addresses; do
    mkdir "$home/$machine"
    unshare --mount --net bash -ec "make_empty $machine; echo \$\$ >$home/$machine/pid; exec sleep infinity" &
    until [ -s "$home/$machine/pid" ]; do kill -0 $!; sleep 0.02; done
    ip link add "plug$!" type veth peer name cable netns $!
    ip link set "plug$!" master bridge up
    ssh "$machine" "ip addr add $machine/8 dev cable; ip link set cable up; ip link set lo up"
done
make_empty operator
cd "$home/operator/root" || exit
touch qiang_1_all.deb
umask 022

# shellcheck source=tests/machines/runbooks.sh
source "$repository/tests/machines/runbooks.sh"
trap 'tail -n 40 "$home"/*.log >&2' EXIT
eval "$commands"
