
# Completes lock keys, and the command to run under the lock.
complete -c redismutex -n "__fish_redismutex_using_subcommand run once lead hold inspect wait release; and not contains -- -- (commandline -opc)" -f -a "(redismutex __keys 2>/dev/null)"
complete -c redismutex -n "__fish_redismutex_using_subcommand run once lead; and contains -- -- (commandline -opc)" -f -a "(__fish_complete_subcommand --commandline (commandline -opc | string join \n | sed '1,/^--\$/d') (commandline -ct))"
