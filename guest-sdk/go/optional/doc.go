// Package optional exports read-back, retirement and maintenance. Import it if wit/world.wit exports
// any of them:
//
//	import _ "mzsink/optional"
//
// The linker never drops an export, so they are in a package that other sinks leave out.
package optional
