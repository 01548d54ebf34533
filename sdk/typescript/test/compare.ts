// Compares the declarations of a release with the current ones, and lists what would break a program.

import ts from "typescript";

// Programs create values of these types. They get values of all others from the client.
const INPUTS = /^(\w*Options|Abortable|Environment|ErrorDetails|Fetch|HeldLock)$/;

// The differences between two entry points, as sorted sentences.
export function breaks(program: ts.Program, released: string, current: string): string[] {
  const checker = program.getTypeChecker();
  const exported = (file: string): Map<string, ts.Symbol> => {
    const module = checker.getSymbolAtLocation(program.getSourceFile(file)!)!;
    return new Map(checker.getExportsOfModule(module).map((one) => [one.name, checker.getAliasedSymbol(one)]));
  };
  const [before, after] = [exported(released), exported(current)];
  const comparison = new Comparison(checker, released.slice(0, released.lastIndexOf("/")));
  for (const [name, old] of before) {
    comparison.exports(name, old, after.get(name));
  }
  return [...comparison.found].toSorted();
}

class Comparison {
  readonly found = new Set<string>();
  readonly #checker: ts.TypeChecker;
  readonly #folder: string;
  // The types whose members are being compared, to stop at recursive ones.
  readonly #open = new Set<ts.Type>();

  constructor(checker: ts.TypeChecker, folder: string) {
    this.#checker = checker;
    this.#folder = folder;
  }

  exports(name: string, old: ts.Symbol, now: ts.Symbol | undefined): void {
    const checker = this.#checker;
    const kinds = [ts.SymbolFlags.Type, ts.SymbolFlags.Value].filter((kind) => is(old, kind));
    if (now === undefined || !kinds.every((kind) => is(now, kind))) {
      this.found.add(`${name} is missing`);
      return;
    }
    if (is(old, ts.SymbolFlags.Type)) {
      const [before, after] = [checker.getDeclaredTypeOfSymbol(old), checker.getDeclaredTypeOfSymbol(now)];
      this.#types(name, before, after, INPUTS.test(name));
      if (before.isClassOrInterface() && after.isUnion()) {
        this.found.add(`${name} can't be extended`);
      }
    }
    if (is(old, ts.SymbolFlags.Value)) {
      this.#types(`typeof ${name}`, checker.getTypeOfSymbol(old), checker.getTypeOfSymbol(now), false);
    }
  }

  #types(path: string, old: ts.Type, now: ts.Type, isInput: boolean): void {
    const objects = parts(old).filter((part) => this.#isOwnObject(part) && !this.#open.has(part));
    const isOneObject = objects[0] === old && !now.isUnion() && old.getCallSignatures().length === 0;
    // The members of an object are compared one by one, so that one known difference does not hide others.
    if (!isOneObject && !this.#isAssignable(old, now, isInput)) {
      this.found.add(`${path} has an incompatible type`);
    }
    this.#parameters(path, old.getCallSignatures(), now.getCallSignatures());
    // The constructors of errors are internal. Without them, the recorded classes inherit that of `Error`.
    const declared = old.getConstructSignatures().filter((signature) => this.#isOwn(signature.declaration));
    this.#parameters(path, declared, now.getConstructSignatures());
    for (const object of objects) {
      this.#open.add(object);
      if (isOneObject) {
        this.#members(path, object, now, isInput);
      } else {
        this.#names(path, object, parts(now));
      }
      this.#open.delete(object);
    }
  }

  #members(path: string, old: ts.Type, now: ts.Type, isInput: boolean): void {
    const checker = this.#checker;
    const [before, after] = [membersOf(old), membersOf(now)];
    this.#names(path, old, [now]);
    for (const [name, member] of after) {
      const earlier = before.get(name);
      if (earlier !== undefined) {
        this.#types(`${path}.${name}`, checker.getTypeOfSymbol(earlier), checker.getTypeOfSymbol(member), isInput);
        if (isOptional(earlier) !== isOptional(member) && isOptional(earlier) === isInput) {
          this.found.add(`${path}.${name} has an incompatible type`);
        }
      }
      // Programs also create results, in their tests. Only the client creates instances of its classes.
      const wasRequired = earlier !== undefined && !isOptional(earlier);
      if (!wasRequired && !isOptional(member) && !is(old.symbol, ts.SymbolFlags.Class)) {
        this.found.add(`${path}.${name} has become required`);
      }
    }
  }

  // An optional member can be removed without a change of assignability.
  #names(path: string, old: ts.Type, now: ts.Type[]): void {
    for (const name of membersOf(old).keys()) {
      if (!now.some((part) => membersOf(part).has(name))) {
        this.found.add(`${path}.${name} is missing`);
      }
    }
  }

  // TypeScript considers a method assignable even if it accepts fewer arguments.
  #parameters(path: string, old: readonly ts.Signature[], now: readonly ts.Signature[]): void {
    const typeOf = (parameter: ts.Symbol): ts.Type => this.#checker.getTypeOfSymbol(parameter);
    const accepts = (after: ts.Signature, before: ts.Signature): boolean =>
      before.parameters.every((parameter, index) => {
        const other = after.parameters[index];
        const isGeneric = before.typeParameters !== undefined;
        return other !== undefined && (isGeneric || this.#isAssignable(typeOf(parameter), typeOf(other), true));
      });
    if (!old.every((before) => now.some((after) => accepts(after, before)))) {
      this.found.add(`${path} has incompatible parameters`);
    }
  }

  #isAssignable(old: ts.Type, now: ts.Type, isInput: boolean): boolean {
    return isInput ? this.#checker.isTypeAssignableTo(old, now) : this.#checker.isTypeAssignableTo(now, old);
  }

  #isOwnObject(type: ts.Type): boolean {
    return (type.flags & ts.TypeFlags.Object) !== 0 && this.#isOwn(type.getSymbol()?.declarations?.[0]);
  }

  #isOwn(declaration: ts.Node | undefined): boolean {
    return declaration?.getSourceFile().fileName.startsWith(this.#folder) ?? false;
  }
}

function membersOf(type: ts.Type): Map<string, ts.Symbol> {
  // The name of a member such as `[Symbol.asyncDispose]` ends with an internal number.
  const members = type.getProperties().map((member) => [member.name.replace(/@\d+$/, ""), member] as const);
  return new Map(members.filter(([name]) => name !== "prototype"));
}

function isOptional(member: ts.Symbol): boolean {
  return is(member, ts.SymbolFlags.Optional);
}

function is(symbol: ts.Symbol, kind: ts.SymbolFlags): boolean {
  return (symbol.flags & kind) !== 0;
}

function parts(type: ts.Type): ts.Type[] {
  return type.isUnion() ? type.types : [type];
}
