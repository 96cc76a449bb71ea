//go:build linux

// Command lab starts and stops labs with real hosts; see package labcmd.
package main

import (
	"os"

	"fleet.example/fleet/contrib/test/lab/labcmd"
)

func main() { os.Exit(labcmd.Main(os.Args[1:], os.Stdout, os.Stderr)) }
