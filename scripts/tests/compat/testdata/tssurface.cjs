// Prints what a program may rely on in the built package in the working directory, one fact a line.
/* global console, process */
const path = require("node:path");

const root = process.cwd();
const ts = require(path.join(root, "node_modules/typescript"));
const manifest = require(path.join(root, "package.json"));
const index = path.join(root, manifest.exports["."].types);
const declarations = Object.values(manifest.exports).map((entry) => path.join(root, entry.types));
const program = ts.createProgram(declarations, { strict: true, target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.Node16, types: ["node"] });
const checker = program.getTypeChecker();

// Who makes a value decides which changes break a program. The package may add a field to
// what it returns, but may not require another field in what it is given.
const FROM_USER = 1;
const FROM_PACKAGE = -1;
const FROM_EITHER = 0;

function isOwn(symbol) {
  return (symbol?.declarations ?? []).some((d) => d.getSourceFile().fileName.startsWith(path.dirname(index)));
}

function isOptional(symbol) {
  return (symbol.flags & ts.SymbolFlags.Optional) !== 0;
}

// Prints the facts of a type. outer has the types that contain it, which ends a recursion.
function describe(name, type, origin, outer) {
  if (outer.includes(type)) return;
  const inner = [...outer, type];
  if (type.isUnion()) {
    if (origin === FROM_PACKAGE && !type.types.some((t) => t.flags & (ts.TypeFlags.Undefined | ts.TypeFlags.Null))) console.log(`${name} is always there`);
    for (const member of type.types) describe(name, member, origin, inner);
    return;
  }
  if (origin === FROM_PACKAGE && !outer.at(-1)?.isUnion()) console.log(`${name} is always there`);
  const isMapped = (type.objectFlags & ts.ObjectFlags.Mapped) !== 0;
  if (type.isIntersection() || isMapped || (type.flags & ts.TypeFlags.Object && isOwn(type.symbol))) {
    describeObject(name, type, origin, inner);
  } else if (type.flags & ts.TypeFlags.Object) {
    console.log(`${name} may be ${type.symbol?.name}`);
    const parameters = type.objectFlags & ts.ObjectFlags.Reference ? checker.getTypeArguments(type) : [];
    parameters.forEach((parameter, i) => describe(`${name}<${i}>`, parameter, origin, inner));
  } else {
    console.log(`${name} may be ${type.isTypeParameter() ? "generic" : checker.typeToString(type)}`);
  }
}

function describeObject(name, type, origin, outer) {
  const properties = type.getProperties().filter((p) => !p.name.startsWith("#") && p.name !== "prototype" && isOwn(p));
  const signatures = [...type.getCallSignatures(), ...type.getConstructSignatures()];
  if (origin === FROM_USER && signatures.length === 0) {
    console.log(`${name} requires only [${properties.filter((p) => !isOptional(p)).map((p) => p.name).sort()}]`);
  }
  for (const property of properties) describe(`${name}.${property.name}`, checker.getTypeOfSymbol(property), origin, outer);
  for (const info of checker.getIndexInfosOfType(type)) describe(`${name}[]`, info.type, origin, outer);
  for (const signature of signatures) {
    if (origin === FROM_PACKAGE) console.log(`${name}() requires ${signature.minArgumentCount} arguments`);
    signature.parameters.forEach((parameter, i) => describe(`${name}(${i})`, checker.getTypeOfSymbol(parameter), -origin, outer));
    describe(`${name}()`, signature.getReturnType(), origin, outer);
  }
}

function describeEntryPoint(prefix, entry) {
  const entrySymbol = checker.getSymbolAtLocation(program.getSourceFile(path.join(root, entry.types)));
  for (const exported of checker.getExportsOfModule(entrySymbol)) {
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    if (symbol.flags & ts.SymbolFlags.Type) describe(`type ${prefix}${exported.name}`, checker.getDeclaredTypeOfSymbol(symbol), FROM_EITHER, []);
  }
  for (const [name, value] of Object.entries(require(path.join(root, entry.default)))) {
    const exported = checker.tryGetMemberInModuleExports(name, entrySymbol);
    describe(prefix + name, checker.getTypeOfSymbol(exported), FROM_PACKAGE, []);
    for (let base = Object.getPrototypeOf(value); base?.name; base = Object.getPrototypeOf(base)) console.log(`${prefix}${name} extends ${base.name}`);
  }
}

for (const [subpath, entry] of Object.entries(manifest.exports)) {
  for (const condition of Object.keys(entry)) console.log(`${subpath} is exported for the condition ${condition}`);
  describeEntryPoint(subpath === "." ? "" : `${subpath}: `, entry);
}
