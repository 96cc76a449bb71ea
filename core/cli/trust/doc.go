// Package trust has fleet trust, which manages the pins of host keys.
package trust
