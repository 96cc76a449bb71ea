// Package signers has fleet signers, which manages the keys that may sign orders for a machine.
package signers
