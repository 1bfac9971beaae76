// Package statustext writes and recognizes the messages in the statuses of tasks and updates. Docker's types have only a
// text for why something waits or has failed.
package statustext
