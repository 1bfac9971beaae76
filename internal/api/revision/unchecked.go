package revision

// Unchecked returns the warning about an image that runs without a digest, since no registry has answered for it.
func Unchecked(image string) string {
	return "no registry has answered for the image " + image + ", so running tasks may lack its newest version"
}
