// Package plugin has fleet plugin, which manages and tests plugins.
package plugin
