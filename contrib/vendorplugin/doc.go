// Package vendorplugin contains no code. Its subdirectories are fleet-probe-acme and
// fleet-service-acme, which are templates for vendors, and bad, a faulty plugin for tests.
package vendorplugin
