# Reads commands from the second serial line, and answers CODE:OUTPUT:ERRORS, all text in base64.
exec <> /dev/ttyS1 >&0
stty raw -echo
echo ready
while read -r command; do
    base64 -d <<< "$command" > /run/command
    timeout 300 bash /run/command < /dev/null > /run/output 2> /run/errors
    echo "$?:$(base64 -w0 /run/output):$(base64 -w0 /run/errors)"
done
