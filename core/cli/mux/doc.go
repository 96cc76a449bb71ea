// Package mux has fleet mux, which starts, shows and stops the process that shares SSH connections.
// It also has that process, which is fleet mux serve.
package mux
