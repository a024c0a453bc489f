# The hooks' scripts begin with this file.

# Prints a setting of the section [auth]. Other sections have settings of the same names.
auth_setting() {
    message-hub config show 2>/dev/null | sed -n "/^\[auth\]/,/^\[/s/^$1 = \"\([^\"]*\)\".*/\1/p"
}

# Prints a token that fits this pod's settings: make_token SERVICE SCOPES. Fails without a SECRET_KEY.
make_token() {
    # `image.tag` may name version 0.4, whose `token` does not read the settings.
    issuer=$(auth_setting issuer)
    audience=$(auth_setting audience)

    SECRET_KEY=${MESSAGE_HUB_AUTH__SECRET_KEY:-${SECRET_KEY:-}} message-hub token --service "$1" --scope "$2" --ttl 5m \
        ${issuer:+--issuer "$issuer"} ${audience:+--audience "$audience"}
}
