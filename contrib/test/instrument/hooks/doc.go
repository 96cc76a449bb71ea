// Package hooks directs a program's coverage data or race reports to instrument.Dir. Importing it is enough.
package hooks
