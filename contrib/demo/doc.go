// Package demo has the script of make demo, and the end-to-end test of make test, which runs that script.
package demo
