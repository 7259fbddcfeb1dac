_stead() {
    # COMP_WORDS would split --flag=value into three words.
    local line=${COMP_LINE:0:COMP_POINT} words
    read -ra words <<< "$line"
    [[ $line != *[[:space:]] ]] || words+=("")
    mapfile -t COMPREPLY < <("$1" __complete "${words[@]:1}" 2> /dev/null)
    COMPREPLY=("${COMPREPLY[@]#*=}")
    [[ ${#COMPREPLY[@]} -gt 0 ]] || _stead_flags "$@"
}
