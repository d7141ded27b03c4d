# shellcheck shell=bash
# A minimal Debian system in a directory, for testing installation on a new machine. Source it as root, after common.sh
# and setup.sh.
#
#   debian_tree SUITE FOLDER        creates a new system in FOLDER; downloads are cached in target/bare
#   inside FOLDER USER COMMAND      runs COMMAND in that system; its processes and mounts end when it exits
BARE=$TARGET/bare
CERTIFICATES=/etc/ssl/certs/ca-certificates.crt

debian_tree() {
    local suite=$1 tree=$2 base=$BARE/$1
    if [ ! -e "$base.tar" ]; then
        say "downloading a minimal Debian system ($suite)"
        have debootstrap || install_packages debootstrap
        rm -rf "$base"
        mkdir -p "$BARE"
        # A new user's first command needs make and the CA certificates.
        logged "bare-$suite" debootstrap --variant=minbase --include=make,ca-certificates "$suite" "$base" \
            "$(debian_mirror)"
        tar -C "$base" -cf "$base.tar.new" .
        mv "$base.tar.new" "$base.tar"
        rm -rf "$base"
    fi
    rm -rf --one-file-system "$tree"
    mkdir -p "$tree"
    tar -C "$tree" -xf "$base.tar"
    cp /etc/resolv.conf /etc/hosts "$tree/etc/"
    # A host behind a proxy may have additional CA certificates.
    if [ -e $CERTIFICATES ]; then cp $CERTIFICATES "$tree/etc/ssl/certs/"; fi
}

# Whether 'inside' can work here. A container may forbid creating the namespaces that it needs.
can_enter_trees() { is_root && unshare --mount --pid --fork true 2>/dev/null; }

# If TOOLCHAIN names a Rust toolchain on the host, it is mounted at /opt/rust.
inside() {
    # shellcheck disable=SC2016
    nice -n 10 unshare --mount --pid --fork --kill-child --propagation private bash -c '
        set -e
        mount -t proc proc "$1/proc"
        mount --rbind /dev "$1/dev"
        if [ -n "$2" ]; then mkdir -p "$1/opt/rust"; mount --bind "$2" "$1/opt/rust"; fi
        exec chroot "$1" setpriv --reuid "$3" --regid "$3" --init-groups -- env -i HOME="$4" USER="$3" \
            PATH=/opt/rust/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
            SSL_CERT_FILE="$6" PIP_CERT="$6" CARGO_HTTP_CAINFO="$6" CONDA_SSL_VERIFY="$6" NODE_EXTRA_CA_CERTS="$6" \
            ${http_proxy:+http_proxy="$http_proxy"} ${https_proxy:+https_proxy="$https_proxy"} \
            bash -c "$5"' bash "$1" "${TOOLCHAIN:-}" "$2" "$(home_of "$2")" "$3" "$CERTIFICATES" 9>&-
}
home_of() { if [ "$1" = root ]; then say /root; else say "/home/$1"; fi; }
