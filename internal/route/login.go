package route

// Login admits only users who have signed in.
type Login struct{}

// parseLogin converts the label skep.http.login. It returns nil if the service has none.
func (p *parser) parseLogin() Middleware {
	if len(p.options.HTTPLogin) == 0 {
		return nil
	}
	return &Login{}
}
