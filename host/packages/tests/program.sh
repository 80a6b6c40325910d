#!/bin/sh
# Stands in for the program: records its process id and arguments, and then runs $SCRIPT.
echo $$ > "$RECORDS/pid"
echo "$*" > "$RECORDS/arguments"
batch() { printf '{"type":"batch","first":true,"replace":[],"frontier":"1","token":"t","changes":[%s]}\n' "$GROUP"; }
end() { echo '{"type":"end"}'; }
# Writes 20 MB, and records that it was not blocked.
flood() {
    GROUP=$(printf '%100000s' '') count=0
    while [ $((count += 1)) -le 200 ]; do batch; done
    : > "$RECORDS/flooded"
    end
}
# Prints the files 1, 2, ... as the test creates them.
replay() {
    step=0
    while [ $((step += 1)) ]; do
        until [ -e "$RECORDS/$step" ]; do command -p sleep 0.01; done
        command -p cat "$RECORDS/$step"
    done
}
eval "$SCRIPT"
