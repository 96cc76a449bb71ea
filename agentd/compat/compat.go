// Package compat has what the agent needs only because of released programs. Each piece names the releases that it
// serves, and can go when they do. The package knows neither orders nor how a session host is reached.
//
// A new feature adds nothing here. It raises wire.CurrentLevel, and package tooold reports a
// program that lacks it.
package compat

import "time"

// StoppingSession is a session that has been told to end.
type StoppingSession struct {
	// Signal sends a signal by its name. It returns false if it should be tried again.
	Signal func(name string) (done bool)
	// PollRunning waits for a moment, and reports whether the job may be running.
	PollRunning func() bool
}

// ContinueThenKill continues a job that may be stopped, and kills it if it still runs at the deadline. It returns when the job
// has ended. Later session hosts do both by themselves, and the repetition is harmless.
//
// It serves the session hosts of d764ad5 and 1edeeb83.
func ContinueThenKill(job StoppingSession, deadline time.Time) {
	job.Signal("CONT")
	killed := false
	for job.PollRunning() {
		if !killed && time.Now().After(deadline) {
			killed = job.Signal("KILL")
		}
	}
}
