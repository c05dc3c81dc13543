# shellcheck shell=bash
# shellcheck disable=SC2029,SC2032 # ssh is a function here.
# Runs commands on an operator's machine that can reach the given empty machines. It must be the
# first process of new mount, network and process namespaces, so that nothing is kept or reached
# outside. Each machine has its own network, /etc, /usr/bin, /usr/share and /var/lib. ssh, scp, apt and
# systemd's commands are small stand-ins; the package's scripts, units and binary are the real ones.
# Machines in 10.8.0.0/24 are spares, which replace dead ones. The others have a volume of their own at /var/lib/qiang.
commands=$1 binary=$2 repository=$3 home=$4 addresses=$5
export PATH=/usr/sbin:/usr/bin:/sbin:/bin home repository package_files=$repository/server/package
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
    for folder in /etc /usr/bin /usr/share; do
        mkdir -p "$home/$1"/{upper,work}$folder
        mount -t overlay none -o "lowerdir=$folder,upperdir=$home/$1/upper$folder,workdir=$home/$1/work$folder" $folder
    done
    # Only what is written takes memory.
    mount -t tmpfs -o mode=755,size=20g none /var/lib
    mount -t tmpfs -o mode=755 none /var/log
    mount -t tmpfs -o mode=755 none /var/cache
    mount -t tmpfs -o mode=755 none /run
    sed -i '/^qiang:/d' /etc/{passwd,group,shadow,gshadow}
    rm -rf /etc/qiang /usr/share/qiang
    mkdir /etc/enabled-units
    mkdir "$home/$1/root"
}

ssh() {
    [ "$1" != -t ] || shift
    while [ "$1" = -o ]; do shift 2; done
    local machine=${1#root@}
    [ ! -e "$home/$machine/dead" ] || { echo "ssh: connect to host $machine port 22: No route to host" >&2 && return 255; }
    # The operator's variables do not reach another machine.
    env -u QIANG_SERVER -u QIANG_TOKEN -u QIANG_CA \
        nsenter --mount --net --target "$(<"$home/$machine/pid")" bash -ec "cd $home/$machine/root; ${*:2}"
}

scp() {
    local target=${*: -1} source=${1#root@}
    if [ "$target" = . ]; then ssh "${source%:*}" "cat ${source#*:}" >"${source##*/}" && return; fi
    target=${target#root@}
    cp --dereference "${@:1:$#-1}" "$home/${target%:*}/root/${target#*:}"
}

apt() {
    local word
    for word in "$@"; do
        case $word in
            nginx) mkdir /var/{lib,log}/nginx && rm -f /etc/nginx/sites-enabled/* ;;
            mariadb-server) mariadb-install-db --user=mysql --skip-test-db &>>"$home/mariadb.log" ;;
            *.deb) test -e "$word" && install_qiang ;;
        esac || return
    done
}

apt-get() { apt "$@"; }

install_qiang() {
    ln -sf "$home"/qiang{,-load} /usr/bin
    [ ! -e /etc/qiang ] || return 0
    install -D -m 644 -t /etc/qiang "$package_files"/{node.toml,archive.env}
    sh "$package_files/postinst" configure
}

# Usage: unit NAME KEY
unit() { sed -n "s/^$2=//p" "$package_files/$1.service"; }

is_running() { [ -e "/run/$1.pid" ] && grep -qs '^State:.[^Z]' "/proc/$(<"/run/$1.pid")/status"; }

# Usage: with_variables FILE COMMAND...
with_variables() {
    local variables=()
    [ -z "$1" ] || mapfile -t variables < <(grep '^[A-Z]' "$1" | tr -d "'")
    exec env "${variables[@]}" "${@:2}"
}

start_unit() {
    local user state
    ! is_running "$1" || return 0
    user=$(unit "$1" User) state=/var/lib/$(unit "$1" StateDirectory)
    rm -rf "/run/$1"
    install -d -o "$user" -m 700 "$state" "/run/$1"
    # The default preallocates 64 MiB, and the default timeout suits machines that are not shared.
    (cd "$state" && with_variables "$(unit "$1" EnvironmentFile)" "RUNTIME_DIRECTORY=/run/$1" \
        QIANG_STORAGE__WAL_WARM_BYTES=1048576 QIANG_PEER__ELECTION_TIMEOUT_MS=1000 \
        bash -c "exec setpriv --reuid $user --regid $user --init-groups $(unit "$1" ExecStart)") </dev/null &>>"$home/units.log" &
    until [ "$1" != qiang ] || ss -Hltn 'sport = 7400' | grep -q .; do kill -0 $! && sleep 0.1 || return; done
    echo $! >"/run/$1.pid"
}

stop_unit() {
    if is_running "$1"; then
        kill -s "${2:-TERM}" "$(<"/run/$1.pid")"
        while is_running "$1"; do sleep 0.1; done
    fi
    rm -rf "/run/$1"{,.pid}
}

# Usage: control VERB UNIT. A unit that has exited by itself counts as failed, and is not restarted.
control() {
    case "$1 $2" in
        'restart prometheus')
            setpriv --reuid prometheus --regid prometheus --clear-groups test -r /etc/prometheus/qiang.token
            prometheus --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/var/lib/prometheus \
                --scrape.discovery-reload-interval=100ms &>>"$home/prometheus.log" &
            echo $! >/run/prometheus.pid
            ;;
        *prometheus) kill -HUP "$(</run/prometheus.pid)" ;;
        *nginx) nginx &>>"$home/nginx.log" ;;
        *mariadb)
            install -d -o mysql /run/mysqld
            mariadbd --user=mysql --skip-name-resolve --innodb-flush-method=fsync &>>"$home/mariadb.log" &
            until mariadb-admin --silent ping; do kill -0 $! && sleep 0.2 || return; done
            ;;
        cat*) cat "$package_files/$2.service" ;;
        is-enabled*) test -e "/etc/enabled-units/$2" ;;
        is-active*) is_running "$2" ;;
        is-failed*) test -e "/run/$2.pid" && ! is_running "$2" ;;
        reload*) eval "$(unit "$2" ExecReload)" ;;
        enable*) touch "/etc/enabled-units/$2" && start_unit "$2" ;;
        disable*) rm -f "/etc/enabled-units/$2" && stop_unit "$2" ;;
        start*) start_unit "$2" ;;
        stop*) stop_unit "$2" ;;
        kill*) stop_unit "$2" KILL ;;
        restart*) stop_unit "$2" && start_unit "$2" ;;
        try-restart*) ! is_running "$2" || control restart "$2" ;;
        *) return 1 ;;
    esac
}

systemctl() {
    local word verb=
    if [ "$1" = poweroff ]; then
        ip link set cable down
        touch ../dead
        set -- kill qiang qiang-archive qiang-sink qiang-sink2
    fi
    for word in "$@"; do
        case $word in
            -* | KILL) ;;
            *) if [ "$verb" ]; then control "$verb" "$word" || return; else verb=$word; fi ;;
        esac
    done
}

journalctl() { cat "$home/units.log"; }

# Usage: systemd-run --pipe --wait --property EnvironmentFile=FILE COMMAND...
systemd-run() { (with_variables "${4#*=}" "${@:5}"); }

export -f make_empty ssh scp apt apt-get install_qiang unit is_running with_variables start_unit stop_unit control systemctl \
    journalctl systemd-run

# Usage: connect MACHINE. An address keeps its MAC address, so that no ARP cache delays a new machine.
connect() {
    local mac
    # shellcheck disable=SC2086 # Each number is an argument.
    mac=$(printf '02:00:%02x:%02x:%02x:%02x' ${1//./ })
    ssh "$1" "ip addr flush dev cable; ip addr add $1/8 dev cable; ip link set cable address $mac up; ip link set lo up"
}

# Usage: attach_volume MACHINE. Like a new ext4 file system, it belongs to root and has the folder lost+found.
attach_volume() {
    ssh "$1" 'mkdir -p /var/lib/qiang; mount -t tmpfs -o mode=755,size=20g none /var/lib/qiang; mkdir -m 700 /var/lib/qiang/lost+found'
}

# Usage: new_machine MACHINE. A spare takes the address of this dead machine.
new_machine() {
    local spares=("$home"/10.8.0.*)
    test -e "$home/$1/dead"
    mv "$home/$1" "$(mktemp -d "$home/old-XXXX")"
    mv "${spares[0]}" "$home/$1"
    connect "$1"
}

new_machine_with_volume() {
    new_machine "$1"
    attach_volume "$1"
}

# Usage: new_volume MACHINE. This machine is off, and boots with an empty volume.
new_volume() {
    rm "$home/$1/dead"
    ssh "$1" 'umount --lazy /var/lib/qiang'
    attach_volume "$1"
    connect "$1"
    # shellcheck disable=SC2016 # The machine expands it.
    ssh "$1" 'for unit in $(ls /etc/enabled-units); do systemctl start $unit; done'
}

for machine in $addresses; do
    mkdir "$home/$machine"
    unshare --mount --net bash -ec "make_empty $machine; echo \$\$ >$home/$machine/pid; exec sleep infinity" &
    until [ -s "$home/$machine/pid" ]; do kill -0 $!; sleep 0.02; done
    ip link add "plug$!" type veth peer name cable netns $!
    ip link set "plug$!" master bridge up
    connect "$machine"
    [[ $machine == 10.8.0.* ]] || attach_volume "$machine"
done
make_empty operator
cd "$home/operator/root" || exit
touch qiang_1_all.deb
umask 022

# shellcheck source=tests/machines/runbooks.sh
source "$repository/tests/machines/runbooks.sh"
trap 'tail -n 40 "$home"/*.log >&2' EXIT
eval "$commands"
