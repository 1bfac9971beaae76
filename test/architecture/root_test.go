// Package architecture tests the structure of the code: which package may import which, how long files and functions
// may be, and how many methods a type may have.
package architecture

// root is the root of the repository. Each test changes to it by itself: Go's cache of results misses a change of the
// directory in TestMain, and then does not notice that the files have changed.
const root = "../.."
