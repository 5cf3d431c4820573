// The bundler collects the style sheets that a page imports.
declare module "*.css";
