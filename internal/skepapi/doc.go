// Package skepapi defines the requests and answers of the routes that skep adds to the Engine API, most of them below
// /skep/. Their fields are part of the documented API. None of these types is replicated.
package skepapi
