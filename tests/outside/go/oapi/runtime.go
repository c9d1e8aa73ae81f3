// Package oapi pins the library that generated clients import, so that their test downloads nothing.
package oapi

import _ "github.com/oapi-codegen/runtime"
