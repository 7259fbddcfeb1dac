_stead() {
    local -a names
    names=(${(f)"$($words[1] __complete "${(@Q)words[2,CURRENT]}" 2> /dev/null)"})
    compadd -a names || _stead_flags "$@"
}
