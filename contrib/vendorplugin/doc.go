// Package vendorplugin contains no code. Its subdirectories are fleet-probe-acme, fleet-service-runit,
// fleet-service-acme and fleet-transport-socks5, which are templates for vendors, and bad, a faulty plugin for tests.
package vendorplugin
