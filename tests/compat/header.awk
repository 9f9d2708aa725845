# Turns clang's dumps of wakeful.h into one line for each fact on which a host may rely. `.ci/compat` requires that
# each line of a released header is also a line of this tree's.

/^#define WAKEFUL_/ { print }

# The layouts. Only a struct that begins with `size` may grow, and a field named `reserved` may get a use.
/^ +0 \| (struct|union) / { record = $3 " " $4; fields = 0; next }
record ~ / wakeful_/ && /^ +[0-9:-]+ \|   [^ ]/ {
    if (fields++ == 0) may_grow = $NF == "size"
    offset = $1
    sub(/^[^|]*\| +/, "")
    if ($NF != "reserved") print record " has at byte " offset ": " $0
}
record ~ / wakeful_/ && /\[sizeof=/ {
    gsub(/[][,]/, "")
    print record " has " (may_grow ? "" : $2 " ") $3
    record = ""
}

# The declarations. The names of parameters count, because they show a swap of two with the same type.
/^[|`]-/ { owner = "" }
/-(Function|Typedef|Var)Decl / && match($0, / wakeful_[a-z0-9_]+ '[^']*'/) {
    print substr($0, RSTART + 1, RLENGTH - 1)
    split(substr($0, RSTART, RLENGTH), words)
    owner = words[1]
    parameters = 0
}
owner && /-ParmVarDecl / && match($0, / [a-z0-9_]+ '/) {
    print owner " has as parameter " ++parameters ":" substr($0, RSTART, RLENGTH - 2)
}
/-EnumDecl / { enumeration = $NF }
/-EnumConstantDecl / && match($0, /WAKEFUL_[A-Z0-9_]+/) { constant = substr($0, RSTART, RLENGTH) }
constant && /-value: Int / { print "enum " enumeration " has " constant " = " $NF; constant = "" }
