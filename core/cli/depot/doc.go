// Package depot has fleet depot, which chooses and serves a depot.
package depot
