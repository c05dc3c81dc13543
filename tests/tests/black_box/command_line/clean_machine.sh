# Runs the commands of docs/operations/ as the first process of new namespaces, in which nothing
# that they change is kept, and looks at what they leave.
commands=$1 binary=$2 repository=$3 home=$4
PATH=/usr/sbin:/usr/bin:/sbin:/bin
hash curl ip openssl runuser setpriv useradd
mount -t tmpfs none "$home"
cd "$home"
mkdir -p target/optimized server
cp "$binary" target/optimized/qiang
cp -r "$repository/server/package" server
for folder in /etc /usr/bin; do
    mkdir -p "upper$folder" "work$folder"
    mount -t overlay none -o "lowerdir=$folder,upperdir=$home/upper$folder,workdir=$home/work$folder" $folder
done
mount -t tmpfs -o mode=755 none /var/lib
mount -t tmpfs -o mode=755 none /var/log
sed -i '/^qiang:/d' /etc/{passwd,group,shadow,gshadow}
rm -rf /etc/qiang /etc/hosts
mkdir -p /etc/systemd/system
echo "127.0.0.1 localhost node-1.example" >/etc/hosts
ip link set lo up
# Not every root may act as another user.
chown 999:999 server
setpriv --reuid 999 --regid 999 --clear-groups true
umask 022
echo "the machine is clean"

# Starts a node in the place of the one before it.
serve() {
    stop
    : >node.log
    setpriv --reuid "$1" --regid "$1" --init-groups "${@:2}" 2>>node.log &
    node=$!
    until grep -q serving node.log; do kill -0 $node; sleep 0.1; done
}
stop() { [ -z "$node" ] || { kill $node; wait $node; node=; }; }
unit() { sed -n "s/^$1=//p" /etc/systemd/system/qiang.service; }
systemctl() {
    [ "$1" != stop ] || { stop; return; }
    eval "serve $(unit User) $(unit ExecStart)"
    # A person takes longer to type the next command than a node to elect itself.
    until curl -sf --noproxy '*' http://localhost:7400/readyz ||
        curl -sf --noproxy '*' --cacert authority.pem https://node-1.example:7400/readyz; do sleep 0.1; done
}
# A node in the foreground is stopped once it serves, as the page says.
runuser() { if [ "$5" = serve ]; then serve "$2" "${@:4}"; stop; else command runuser "$@"; fi; }
node=
trap 'cat node.log >&2' EXIT
set -x
eval "$commands"

# Others can read neither secrets nor buyers' data.
test -z "$(find /etc/qiang{,/*} /var/lib/qiang* ./*.key backup.qiang -maxdepth 0 -perm /o=rwx)"

# With a peer port on a trusted network, the node does not claim that it serves only this machine.
QIANG_PEER__TRUSTED_NETWORK=true QIANG_PEER__ADVERTISE=127.0.0.1:7500 \
    serve root qiang serve --data-dir open --peer-listen 0.0.0.0:7500 --bootstrap --trust-local-processes
stop
grep -q 'the peer port is not' node.log
test -z "$(grep 'only this machine' node.log)"

# No command ignores invalid settings. A restore would otherwise become node 1.
echo 'colour = "red"' >>/etc/qiang/node.toml
for command in health 'restore backup.qiang --replace --yes --data-dir refused'; do
    status=0
    eval "qiang $command" 2>error.log || status=$?
    test $status = 2
    grep -q 'node.toml is invalid.*colour' error.log
done
test ! -e refused
