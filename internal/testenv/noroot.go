//go:build !root

package testenv

const hasRootTag = false
