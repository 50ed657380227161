# shellcheck shell=bash
# Finding and installing the programs that the checks need.

has() {
    local program
    for program; do
        command -v "$program" >/dev/null || return 1
    done
}

# Succeeds if the programs are installed. Otherwise, it records that the named checks are skipped.
needs() {
    local name=$1 program absent=
    shift
    for program; do
        case $program in
            python3-pip) has_pip || absent+=", Python 3.11 or later with pip" ;;
            *) has "$program" || absent+=", $program" ;;
        esac
    done
    [ -z "$absent" ] && return
    add_to_summary "SKIPPED        $name: install ${absent#, }"
    return 1
}

has_pip() {
    python3 -c 'import pip, sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null
}

# Installs Debian packages, where that is possible.
install() {
    if [ $# -gt 0 ] && [ "$(id -u)" -eq 0 ] && has apt-get; then
        step "package lists" apt-get update
        step "install $*" apt-get install -y --no-install-recommends "$@"
    fi
}

# Installs a program that Debian lacks below cargo's target directory, where that is possible. The optional
# arguments are a version, and the package if it has another name than the program.
install_from_conda_forge() {
    PATH=$PATH:$tools/$1/bin
    if ! has "$1" && has micromamba; then
        step "install $1" micromamba create --yes --prefix "$tools/$1" --channel conda-forge "${3:-$1}${2:+=$2}"
    fi
}

install_nextest() {
    install_from_conda_forge cargo-nextest
    has cargo-nextest || step "build cargo-nextest" env -u RUSTFLAGS -u RUSTC_WORKSPACE_WRAPPER \
        cargo install --debug --locked --root "$tools/cargo-nextest" cargo-nextest
}

find_browser() {
    local on_macos="/Applications/Google Chrome.app/Contents/MacOS/Google Chrome"
    echo "${CHROMIUM:-$(command -v chromium chromium-browser google-chrome "$on_macos" | head -n 1)}"
}

has_namespaces() {
    has ip nft && unshare --map-root-user --net sh -c \
        'ip link add name a0 type veth peer name b0 && nft add table ip t && echo 1 >/proc/sys/net/core/somaxconn' 2>/dev/null
}

install_missing_tools() {
    local missing=()
    has node || missing+=(nodejs)
    has ip nft || missing+=(iproute2 nftables)
    has npm || missing+=(npm)
    python3 -m pip --version >/dev/null 2>&1 || missing+=(python3-pip)
    install "${missing[@]}"
}
