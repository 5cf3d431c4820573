import { join } from "node:path";
import ts from "typescript";

/** A pointer to a source file, or to a section of the Raft paper or thesis. */
const CITATION = / \(((see )?`\S+\.ts`|(thesis |paper )?§[\d.]+|paper, figure .+?)\)/g;

/** A property stands for the fields of one kind of event, as in `EventBodies["StorageMeasured"]`. */
type NamedType = ts.InterfaceDeclaration | ts.TypeAliasDeclaration | ts.PropertySignature;

/** Turns declarations into paragraphs, and remembers the named types that they mention. */
export class TypePage {
  readonly #mentioned = new Set<NamedType>();
  readonly #interfaces: readonly ts.InterfaceDeclaration[];
  private readonly checker: ts.TypeChecker;

  /** Reads the file `source` of the project in `root`, and what that file imports. */
  constructor(root: string, source: string) {
    const options = { module: ts.ModuleKind.NodeNext, lib: ["lib.es5.d.ts"], types: [] };
    const program = ts.createProgram([join(root, source)], options);
    this.checker = program.getTypeChecker();
    this.#interfaces = program
      .getSourceFiles()
      .flatMap(({ statements }) => statements.filter(ts.isInterfaceDeclaration));
  }

  declared(name: string): ts.InterfaceDeclaration {
    const found = this.#interfaces.find((each) => each.name.text === name);
    if (found === undefined) throw new Error(`the source has no interface ${name}`);
    return found;
  }

  /** A comment such as `// — Log —` before a kind begins a section. */
  kind(kind: ts.TypeElement): string[] {
    const section = /^\s*\/\/ — (.+) —$/m.exec(kind.getFullText().slice(0, kind.getLeadingTriviaWidth()))?.[1];
    const [name, comment] = [kind.name?.getText(), this.commentOf(kind)];
    if (comment === "") throw new Error(`the kind ${name} has no doc comment; say what it means`);
    return [section === undefined ? "" : `## ${section}`, `### ${name}`, comment, this.fieldsOf(kind, false)];
  }

  /** The types mentioned so far. An iteration also reaches those that `entryOf` mentions meanwhile. */
  get namedTypes(): ReadonlySet<NamedType> {
    return this.#mentioned;
  }

  entryOf(type: NamedType): string {
    const body = ts.isTypeAliasDeclaration(type) ? this.#definitionOf(type) : this.fieldsOf(type);
    const comment = ts.isPropertySignature(type) ? "" : this.commentOf(type); // that of a property describes the event
    return [`### ${type.name.getText()}`, comment, body].filter(Boolean).join("\n\n");
  }

  fieldsOf(owner: ts.NamedDeclaration, hasComments = true): string {
    const fields = this.checker.getTypeAtLocation(owner).getProperties();
    return fields
      .map(({ name, valueDeclaration: field }) => {
        if (field === undefined || !ts.isPropertySignature(field) || field.type === undefined)
          throw new Error(`the field ${name} has no declared type; write it as \`readonly ${name}: Type\``);
        const head = `- \`${name}${field.questionToken === undefined ? "" : "?"}\`: ${this.#codeOf(field.type)}`;
        const comment = this.commentOf(field).replaceAll(/\n(?=.)/g, "\n  ");
        return hasComments && comment !== "" ? `${head}. ${comment}` : head;
      })
      .join("\n");
  }

  /** The doc comment, with each paragraph and each item of a list on one line, and without citations. */
  commentOf(declaration: ts.NamedDeclaration): string {
    const symbol = declaration.name && this.checker.getSymbolAtLocation(declaration.name);
    const text = ts.displayPartsToString(symbol?.getDocumentationComment(this.checker));
    return text.replaceAll(/(?<=.)\n(?!\n|- ) */g, " ").replaceAll(CITATION, "");
  }

  /** Empty for a union whose comment already lists every value. */
  #definitionOf(alias: ts.TypeAliasDeclaration): string {
    const comment = this.commentOf(alias);
    const isListed = (value: ts.TypeNode): boolean => comment.includes(`- ${value.getText().replaceAll('"', "`")}:`);
    return ts.isUnionTypeNode(alias.type) && alias.type.types.every(isListed) ? "" : this.#codeOf(alias.type);
  }

  #codeOf(type: ts.TypeNode): string {
    this.#noteMentions(type);
    const text = ts
      .createPrinter({ removeComments: true })
      .printNode(ts.EmitHint.Unspecified, type, type.getSourceFile());
    return `\`${text
      .replaceAll("readonly ", "")
      .replaceAll(/EventBodies\["(\w+)"]/g, "$1")
      .replaceAll(/\s+/g, " ")}\``;
  }

  #noteMentions(node: ts.Node): void {
    if (ts.isIndexedAccessTypeNode(node)) {
      const owner = this.checker.getTypeAtLocation(node.objectType);
      const kind = owner.getProperty(node.indexType.getText().replaceAll('"', ""))?.valueDeclaration;
      if (kind !== undefined && ts.isPropertySignature(kind)) return void this.#mentioned.add(kind);
    }
    const symbol = ts.isTypeReferenceNode(node) ? this.checker.getSymbolAtLocation(node.typeName) : undefined;
    const target = symbol && symbol.flags & ts.SymbolFlags.Alias ? this.checker.getAliasedSymbol(symbol) : symbol;
    for (const each of target?.declarations ?? []) {
      const isNamedType = ts.isInterfaceDeclaration(each) || ts.isTypeAliasDeclaration(each);
      if (isNamedType && !each.getSourceFile().isDeclarationFile) this.#mentioned.add(each);
    }
    node.forEachChild((child) => this.#noteMentions(child));
  }
}
