// Package follow keeps track of orders until they end, and shows their results and their output.
//
// A Follower only asks the plane. A Watch drives a Follower for fleet run and fleet order wait, gets output from an
// OutputSource, and adds the results to a fanout.Reporter. Neither changes an order, so an interrupt leaves a batch as it is.
//
// The package must not know how orders are signed. Package batch does not depend on it.
package follow
