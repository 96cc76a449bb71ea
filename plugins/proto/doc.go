// Package proto contains the protocols between fleet and its plugins. The packages
// below it contain the .proto files and the Go code that generate.sh generates from
// them. The comments in the .proto files are the reference for vendors. docs/reference/plugins.md
// states what a vendor can rely on.
//
// After its release, a package such as fleet/host/v1 never changes incompatibly. New fields
// can be added. The name, type and meaning of a field never change. An incompatible change
// needs a new package, such as fleet/host/v2. fleet then supports both. These packages import
// no other part of fleet.
//
//	fleet/host/v1       what a plugin can do on a machine
//	fleet/service/v1    service managers
//	fleet/probe/v1      probes
//	fleet/transport/v1  transports
package proto
