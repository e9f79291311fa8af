
# Completes lock keys, and the command to run under the lock.
_redismutex_with_keys() {
    local at command='' current=${COMP_LINE:0:COMP_POINT} key
    for ((at = 1; at < COMP_CWORD; at++)); do
        case ${COMP_WORDS[at]} in
            --)
                # The remaining words belong to the command.
                if declare -F _command_offset >/dev/null; then
                    _command_offset $((at + 1))
                elif ((COMP_CWORD == at + 1)); then
                    COMPREPLY=($(compgen -c -- "${COMP_WORDS[COMP_CWORD]}"))
                fi
                return
                ;;
            run | once | lead | hold | inspect | wait | release) [[ $command ]] || command=${COMP_WORDS[at]} ;;
        esac
    done
    _redismutex "$@"
    current=${current##* }
    [[ $command && $current != -* ]] || return
    # Keeps only option values, not option names or argument placeholders.
    for at in "${!COMPREPLY[@]}"; do
        [[ ${COMPREPLY[at]} == [-\<\[]* ]] && unset "COMPREPLY[at]"
    done
    # In a UTF-8 locale, `read` takes the newline after a stray byte for a part of a character.
    while LC_ALL=C IFS= read -r key; do
        # Readline splits words at a colon, so the part before the colon is already typed.
        [[ $key == "$current"* ]] && COMPREPLY+=("$(printf %q "${key#"${current%"${current##*[:=]}"}"}")")
    done < <(redismutex __keys 2>/dev/null)
}
complete -F _redismutex_with_keys -o bashdefault -o default redismutex
