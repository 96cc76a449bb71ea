// Package maxprocs sets GOMAXPROCS to 1 as a side effect of being imported. A command that ends after a few
// milliseconds gains nothing from more processors, but starting a thread for each of them is a large part of
// its run time. A command that takes longer calls UseAll.
//
// The package imports only the runtime, so that its init runs before almost all others.
package maxprocs

import "runtime"

var defaultProcs = runtime.GOMAXPROCS(1)

// Disable memory profiling. Loading its stack trace tables takes time, and nobody profiles such a short
// command.
func init() { runtime.MemProfileRate = 0 }

// UseAll lets the program use all available processors.
func UseAll() { runtime.GOMAXPROCS(defaultProcs) }

// UseOne returns to one processor.
func UseOne() { runtime.GOMAXPROCS(1) }
