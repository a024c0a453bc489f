# The hooks' scripts begin with this file.

auth_setting() {
    message-hub config show 2>/dev/null | sed -n "s/^$1 = \"\([^\"]*\)\".*/\1/p"
}

# Prints a token that fits this pod's settings: make_token SERVICE SCOPES. Fails without a SECRET_KEY.
make_token() {
    issuer=$(auth_setting issuer)
    audience=$(auth_setting audience)

    SECRET_KEY=${MESSAGE_HUB_AUTH__SECRET_KEY:-${SECRET_KEY:-}} message-hub token --service "$1" --scope "$2" --ttl 5m \
        ${issuer:+--issuer "$issuer"} ${audience:+--audience "$audience"}
}
