package route

// keepPlain returns the middlewares of a route.
func (c *compilation) keepPlain(_ *unit, route Route) []Middleware { return route.Middlewares }
