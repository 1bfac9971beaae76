package rootfs

// Within calls do in a View that has only the given binds. point is the view's Point.
func Within(point string, do func() error, binds ...Bind) error {
	return viewOf(point, binds...).Enter(do)
}
