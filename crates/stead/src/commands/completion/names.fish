function __fish_stead_find_names
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -e words[1]
    set -g __fish_stead_names (stead __complete $words "$current" 2> /dev/null | string replace -r '^-.*=' '')
    set -q __fish_stead_names[1]
end
complete -c stead -f -n __fish_stead_find_names -a '$__fish_stead_names'
# After a flag that takes a value, fish uses only the rules that name this flag.
for flag in profile namespace namespaces into-namespace node onto lost skip to claim into-claim drill
    complete -c stead -x -l $flag -n __fish_stead_find_names -a '$__fish_stead_names'
end
complete -c stead -x -s n -s p -n __fish_stead_find_names -a '$__fish_stead_names'
