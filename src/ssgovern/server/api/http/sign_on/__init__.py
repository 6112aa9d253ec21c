"""Single sign-on by OpenID Connect. Imported only if `sso.issuer` is set."""
