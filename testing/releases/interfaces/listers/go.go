// Prints the exported items of the Go package in a folder, with one promise on each line.
package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"path/filepath"
	"regexp"
)

var unexported = regexp.MustCompile(`\beverlock\.[a-z_]\w*`)

func main() {
	folder, positions := os.Args[1], token.NewFileSet()
	var files []*ast.File
	for _, name := range must(build.ImportDir(folder, 0)).GoFiles {
		files = append(files, must(parser.ParseFile(positions, filepath.Join(folder, name), nil, 0)))
	}
	config := types.Config{Importer: importer.Default(), IgnoreFuncBodies: true}
	scope := must(config.Check("everlock", positions, files, nil)).Scope()
	for _, name := range scope.Names() {
		if !token.IsExported(name) {
			continue
		}
		switch item := scope.Lookup(name).(type) {
		case *types.Const:
			fmt.Println("const", name, shown(item.Type()), "=", item.Val().ExactString())
		case *types.Var:
			fmt.Println("var", name, shown(item.Type()))
		case *types.Func:
			fmt.Println("func", name, shown(item.Type()))
		case *types.TypeName:
			listType(name, item.Type())
		}
	}
}

func listType(name string, t types.Type) {
	if fields, ok := t.Underlying().(*types.Struct); ok {
		fmt.Println("type", name, "struct")
		for field := range fields.Fields() {
			if field.Exported() {
				fmt.Printf("field %s.%s %s\n", name, field.Name(), shown(field.Type()))
			}
		}
	} else {
		// An interface is one line, since a new method breaks its implementations.
		fmt.Println("type", name, shown(t.Underlying()))
	}
	// Types with only pointer methods are handles, which programs compare by their address.
	isHandle := types.NewMethodSet(t).Len() == 0 && types.NewMethodSet(types.NewPointer(t)).Len() > 0
	if types.Comparable(t) && !isHandle {
		fmt.Println("type", name, "is comparable")
	}
	for receiver, t := range map[string]types.Type{name: t, "*" + name: types.NewPointer(t)} {
		for method := range types.NewMethodSet(t).Methods() {
			if method.Obj().Exported() {
				fmt.Printf("method (%s).%s %s\n", receiver, method.Obj().Name(), shown(method.Type()))
			}
		}
	}
}

// shown leaves out the names that no program can use: those of parameters and of unexported types.
func shown(t types.Type) string {
	return unexported.ReplaceAllString(unnamed(t).String(), "unexported")
}

func unnamed(t types.Type) types.Type {
	function, ok := t.(*types.Signature)
	if !ok || function.TypeParams().Len() > 0 {
		return t
	}
	strip := func(tuple *types.Tuple) *types.Tuple {
		var all []*types.Var
		for one := range tuple.Variables() {
			all = append(all, types.NewParam(token.NoPos, nil, "", unnamed(one.Type())))
		}
		return types.NewTuple(all...)
	}
	return types.NewSignatureType(nil, nil, nil, strip(function.Params()), strip(function.Results()), function.Variadic())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
