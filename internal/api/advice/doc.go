// Package advice has the explanations and suggested commands that managers, nodes, the command line and the dashboard all
// show, so that they use the same words.
package advice
