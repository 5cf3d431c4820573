import { join } from "node:path";
import ts from "typescript";

export const EVENT_REFERENCE = "docs/reference/events.md";
export const WRITE_COMMAND = "npm run docs:events";
const SOURCE = "lib/core/events.ts";
/** A pointer to a source file, or to a section of the Raft paper or thesis. */
const CITATION = / \(((see )?`\S+\.ts`|(thesis )?§[\d.]+)\)/g;

/** The text of the page that lists every kind of event, from the types and doc comments of the project in `root`. */
export function eventReference(root: string): string {
  const path = join(root, SOURCE);
  const program = ts.createProgram([path], { module: ts.ModuleKind.NodeNext, lib: ["lib.es5.d.ts"], types: [] });
  const page = new Page(program.getTypeChecker());
  const interfaces = program.getSourceFiles().flatMap(({ statements }) => statements.filter(ts.isInterfaceDeclaration));
  const declared = (name: string): ts.InterfaceDeclaration => {
    const found = interfaces.find((each) => each.name.text === name);
    if (found === undefined) throw new Error(`${SOURCE} has no interface ${name}`);
    return found;
  };
  const [envelope, bodies] = [declared("EventEnvelope"), declared("EventBodies")];
  const paragraphs = [
    `<!-- \`${WRITE_COMMAND}\` writes this page from ${SOURCE}. Make your changes there. -->`,
    "# Events",
    "[Events and metrics](../watch/events-and-metrics.md) shows how to subscribe. Your editor shows what each field of a kind means.",
    "An event comes after the change that it reports. If a kind is marked ⊞, one event can cover many entries, messages or calls. The events of jobs and timers cut their lists at 500 names, and an error's message at 500 characters.",
    "## Fields of every event",
    `- \`type\`: the name of the kind.\n${page.fieldsOf(envelope)}`,
    ...[...bodies.members, ...declared("ApplicationEventBodies").members].flatMap((kind) => page.kind(kind)),
    "## Types of fields",
    ...page.namedTypes(),
  ];
  return `${paragraphs.filter((text) => text !== "").join("\n\n")}\n`;
}

type NamedType = ts.InterfaceDeclaration | ts.TypeAliasDeclaration;

/** Turns declarations into paragraphs, and remembers the named types that they mention. */
class Page {
  readonly #mentioned = new Set<NamedType>();

  constructor(private readonly checker: ts.TypeChecker) {}

  /** A comment such as `// — Log —` before a kind begins a section. */
  kind(kind: ts.TypeElement): string[] {
    const section = /^\s*\/\/ — (.+) —$/m.exec(kind.getFullText().slice(0, kind.getLeadingTriviaWidth()))?.[1];
    const [name, comment] = [kind.name?.getText(), this.commentOf(kind)];
    if (comment === "") throw new Error(`the kind ${name} has no doc comment; say what it means`);
    return [section === undefined ? "" : `## ${section}`, `### ${name}`, comment, this.fieldsOf(kind, false)];
  }

  /** The types mentioned so far, and the types that those mention, by name. */
  namedTypes(): string[] {
    const entries: string[] = [];
    for (const type of this.#mentioned) {
      const body = ts.isInterfaceDeclaration(type) ? this.fieldsOf(type) : this.#definitionOf(type);
      entries.push([`### ${type.name.text}`, this.commentOf(type), body].filter(Boolean).join("\n\n"));
    }
    return entries.sort();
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
    return `\`${text.replaceAll("readonly ", "").replaceAll(/\s+/g, " ")}\``;
  }

  #noteMentions(node: ts.Node): void {
    const symbol = ts.isTypeReferenceNode(node) ? this.checker.getSymbolAtLocation(node.typeName) : undefined;
    const target = symbol && symbol.flags & ts.SymbolFlags.Alias ? this.checker.getAliasedSymbol(symbol) : symbol;
    for (const each of target?.declarations ?? []) {
      const isNamedType = ts.isInterfaceDeclaration(each) || ts.isTypeAliasDeclaration(each);
      if (isNamedType && !each.getSourceFile().isDeclarationFile) this.#mentioned.add(each);
    }
    node.forEachChild((child) => this.#noteMentions(child));
  }
}
